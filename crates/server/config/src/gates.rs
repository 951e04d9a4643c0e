//! Feature gates.

use std::collections::BTreeMap;
use std::fmt;

use go_compat::{parse_bool, quote};

/// The maturity of a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// May change or be removed.
    Alpha,
    /// Well tested.
    Beta,
}

impl Stage {
    /// Returns the metric label: `ALPHA` or `BETA`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Alpha => "ALPHA",
            Self::Beta => "BETA",
        }
    }
}

/// A feature that has a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Feature {
    /// The leader compares the hashes that members keep of each compaction.
    CompactHashCheck,
    /// A leader that has recently heard from a quorum renews a lease without asking it again.
    FastLeaseKeepAlive,
    /// Compares hashes with other members before serving.
    InitialCorruptCheck,
    /// The leader replicates remaining TTLs.
    LeaseCheckpoint,
    /// Remaining TTLs are also persisted.
    LeaseCheckpointPersist,
    /// Lease revocations are still accepted when apply lags too far for other requests.
    PriorityRequest,
    /// Peer connections use an advertised address as their source.
    SetMemberLocalAddr,
    /// The gRPC health service reports `NOT_SERVING` during defragmentation.
    StopGrpcServiceOnDefrag,
    /// Checks in write transactions read through the shared buffer.
    TxnModeWriteWithSharedBuffer,
}

/// The name, stage and default of every gate, sorted by name.
pub const FEATURES: [(Feature, &str, Stage, bool); 9] = [
    (
        Feature::CompactHashCheck,
        "CompactHashCheck",
        Stage::Alpha,
        false,
    ),
    (
        Feature::FastLeaseKeepAlive,
        "FastLeaseKeepAlive",
        Stage::Beta,
        true,
    ),
    (
        Feature::InitialCorruptCheck,
        "InitialCorruptCheck",
        Stage::Alpha,
        false,
    ),
    (
        Feature::LeaseCheckpoint,
        "LeaseCheckpoint",
        Stage::Alpha,
        false,
    ),
    (
        Feature::LeaseCheckpointPersist,
        "LeaseCheckpointPersist",
        Stage::Alpha,
        false,
    ),
    (
        Feature::PriorityRequest,
        "PriorityRequest",
        Stage::Alpha,
        false,
    ),
    (
        Feature::SetMemberLocalAddr,
        "SetMemberLocalAddr",
        Stage::Alpha,
        false,
    ),
    (
        Feature::StopGrpcServiceOnDefrag,
        "StopGRPCServiceOnDefrag",
        Stage::Alpha,
        false,
    ),
    (
        Feature::TxnModeWriteWithSharedBuffer,
        "TxnModeWriteWithSharedBuffer",
        Stage::Beta,
        true,
    ),
];

/// Gates that set all features of a stage at once.
pub const GROUPS: [(&str, Stage); 2] = [("AllAlpha", Stage::Alpha), ("AllBeta", Stage::Beta)];

/// Gates of etcd 3.8, which are accepted and have no effect. A defragmentation never blocks clients.
/// They are not in [`FEATURES`], so that the metric of the gates stays that of 3.7.
pub const IGNORED_GATES: [&str; 1] = ["NonBlockingDefrag"];

/// The state of all feature gates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeatureGates {
    /// The gates that were set, including groups.
    set: BTreeMap<&'static str, bool>,
}

impl FeatureGates {
    /// Returns whether a feature is enabled.
    pub fn is_enabled(&self, feature: Feature) -> bool {
        self.all().any(|(f, _, _, enabled)| f == feature && enabled)
    }

    /// Returns whether the user has set a gate, by its name or through its group.
    pub(crate) fn is_set(&self, name: &str) -> bool {
        self.set.contains_key(name)
    }

    /// Returns whether a group gate is enabled.
    pub fn group(&self, name: &str) -> bool {
        self.set.get(name).copied().unwrap_or(false)
    }

    /// Returns every feature with its name, its stage and whether it is enabled.
    pub fn all(&self) -> impl Iterator<Item = (Feature, &'static str, Stage, bool)> + '_ {
        FEATURES.into_iter().map(|(feature, name, stage, default)| {
            (
                feature,
                name,
                stage,
                self.set.get(name).copied().unwrap_or(default),
            )
        })
    }

    /// Parses `Name=bool,…` and merges it in. A group (`AllAlpha`) sets all features of its stage
    /// that the same string does not name.
    pub(crate) fn set(&mut self, text: &str) -> Result<(), String> {
        let mut named: BTreeMap<&'static str, bool> = BTreeMap::new();
        for item in text
            .split(',')
            .map(str::trim)
            .filter(|item| !item.is_empty())
        {
            let (name, value) = item
                .split_once('=')
                .map_or((item, None), |(n, v)| (n, Some(v)));
            let name = name.trim();
            let value = value.map(str::trim);
            let value = value.ok_or_else(|| format!("missing bool value for {name}"))?;
            let enabled = parse_bool(value).ok_or_else(|| {
                format!(
                    "invalid value of {name}={value}, err: strconv.ParseBool: parsing {}: invalid syntax",
                    quote(value)
                )
            })?;
            named.insert(known(name)?, enabled);
        }
        for (group, stage) in GROUPS {
            let Some(&enabled) = named.get(group) else {
                continue;
            };
            for (_, name, ..) in FEATURES.into_iter().filter(|(_, _, s, _)| *s == stage) {
                self.set.insert(name, enabled);
            }
        }
        self.set.extend(named);
        Ok(())
    }
}

fn known(name: &str) -> Result<&'static str, String> {
    let features = FEATURES.into_iter().map(|(_, known, ..)| known);
    features
        .chain(GROUPS.into_iter().map(|(group, _)| group))
        .chain(IGNORED_GATES)
        .find(|known| *known == name)
        .ok_or_else(|| format!("unrecognized feature gate: {name}"))
}

impl fmt::Display for FeatureGates {
    /// Formats the gates that were set as `Name=bool`, sorted by name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> = self.set.iter().map(|(n, on)| format!("{n}={on}")).collect();
        f.write_str(&pairs.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gates(text: &str) -> Result<FeatureGates, String> {
        let mut gates = FeatureGates::default();
        gates.set(text).map(|()| gates)
    }

    #[test]
    fn names_groups_and_defaults() {
        let plain = gates("").unwrap();
        assert!(plain.is_enabled(Feature::TxnModeWriteWithSharedBuffer));
        assert!(!plain.is_enabled(Feature::LeaseCheckpoint));
        let alpha = gates("LeaseCheckpoint=f, AllAlpha=true").unwrap();
        assert!(alpha.is_enabled(Feature::PriorityRequest));
        assert!(!alpha.is_enabled(Feature::LeaseCheckpoint));
        assert!(
            !gates("AllBeta=0")
                .unwrap()
                .is_enabled(Feature::FastLeaseKeepAlive)
        );
        assert_eq!(
            gates("LeaseCheckpoint=1").unwrap().to_string(),
            "LeaseCheckpoint=true"
        );
    }

    #[test]
    fn gate_of_3_8_is_accepted_and_changes_no_feature() {
        for text in ["NonBlockingDefrag=true", "NonBlockingDefrag=false"] {
            assert!(gates(text).unwrap().all().eq(FeatureGates::default().all()));
        }
        assert!(gates("NonBlockingDefrag=maybe").is_err());
    }

    #[test]
    fn errors_match_etcd() {
        for (text, want) in [
            ("Foo=true", "unrecognized feature gate: Foo"),
            ("AllAlpha", "missing bool value for AllAlpha"),
            (
                "AllAlpha=maybe",
                "invalid value of AllAlpha=maybe, err: strconv.ParseBool: parsing \"maybe\": invalid syntax",
            ),
        ] {
            assert_eq!(gates(text).unwrap_err(), want);
        }
    }
}
