//! The table of all options.

/// Defines `FLAGS` with these options, and for each a constant [`Key`](crate::settings::Key) whose
/// type follows from its kind.
macro_rules! flags {
    ($($key:ident = $flag:expr,)*) => {
        pub(super) static FLAGS: &[Flag] = &[$($flag),*];
        $(
            #[allow(dead_code)] // Some options are accepted and never read.
            pub(crate) const $key: crate::settings::Key<{ $flag.kind.value_type() as u8 }> =
                crate::settings::Key { name: $flag.name };
        )*
    };
}

mod cluster;
mod extensions;
mod member;
mod security;
mod telemetry;

pub(crate) use self::{cluster::*, extensions::*, member::*, security::*, telemetry::*};
use crate::{FileKey, Flag, Kind, Section};

/// Returns all options, in help order.
pub fn flags() -> impl Iterator<Item = &'static Flag> + Clone {
    member::FLAGS
        .iter()
        .chain(cluster::FLAGS)
        .chain(security::FLAGS)
        .chain(telemetry::FLAGS)
        .chain(extensions::FLAGS)
        .chain(FLAGS)
        .chain(IGNORED)
}

/// Finds an option by name. File-only options have names too.
pub fn find(name: &str) -> Option<&'static Flag> {
    flags().find(|flag| flag.name == name)
}

flags![
    CONFIG_FILE =
        Flag::new(Section::Hidden, "config-file", Kind::Text, "", "").in_file(FileKey::None),
    VERSION = Flag::new(Section::Hidden, "version", Kind::Bool, "false", "").in_file(FileKey::None),
    CHECK_CONFIG =
        Flag::new(Section::Hidden, "check-config", Kind::Bool, "false", "").in_file(FileKey::None),
];

macro_rules! ignored {
    ($($name:literal)*) => {
        &[$(Flag::new(Section::Hidden, $name, Kind::Ignored, "", "").in_file(FileKey::None)),*]
    };
}

/// Obsolete options that scripts still pass.
static IGNORED: &[Flag] = ignored!(
    "cluster-active-size" "cluster-remove-delay" "cluster-sync-interval" "config" "force"
    "max-result-buffer" "max-retry-attempts" "peer-heartbeat-interval" "peer-election-timeout"
    "retry-interval" "snapshot" "v" "vv" "test.coverprofile" "test.outputdir"
);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::Value;

    #[test]
    fn names_are_unique_and_defaults_valid() {
        let mut names = BTreeSet::new();
        for flag in flags() {
            assert!(names.insert(flag.name), "{}", flag.name);
            let default = flag.kind.default_value(flag.default);
            let ignored = flag.kind == Kind::Ignored;
            assert_eq!(default == Value::Ignored, ignored, "{}", flag.name);
            let listed = !matches!(flag.section, Section::Hidden | Section::FileOnly);
            assert_eq!(listed, !flag.help.is_empty(), "{}", flag.name);
        }
    }

    #[test]
    fn variables_are_named_after_flags() {
        assert_eq!(
            find("peer-client-cert-auth").unwrap().variable(),
            "ETCD_PEER_CLIENT_CERT_AUTH"
        );
    }
}
