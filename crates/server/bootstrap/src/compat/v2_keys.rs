//! User keys in the v2 store. Starting would drop them, so it fails unless the operator has asked
//! for that.

use std::time::{SystemTime, UNIX_EPOCH};

use api::raftpb::{Entry, EntryType};
use config::Config;
use data_dir::SnapshotFile;
use v2store::Store;

use crate::StartError;

/// etcd 3.6's fatal message for such keys.
const CUSTOM_CONTENT_MESSAGE: &str =
    "detected disallowed custom content in v2store for stage --v2-deprecation=write-only";

/// What has run on a data directory most recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastUser {
    /// An etcd release that may have served the v2 keys.
    OldRelease,
    /// Stele, next to old members. They wrote the v2 keys after this member was replaced.
    Stele,
    /// Any release without a v2 store, in a cluster that no longer has old members.
    Upgraded,
}

/// The v2 content of the snapshot and the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct V2Content {
    /// Number of user keys.
    pub keys: usize,
    /// Number of logged requests that affect only the v2 store.
    pub requests: usize,
    /// Index of the last such request.
    pub last: u64,
}

impl V2Content {
    /// Scans a `.snap` file and the entries after it. Expired keys are not counted.
    pub fn find(file: Option<&SnapshotFile>, log: &[Entry]) -> Self {
        let mut found = Self::default();
        let is_normal = |entry: &&Entry| entry.r#type == EntryType::Normal as i32;
        for entry in log.iter().filter(is_normal) {
            if is_v2_user_request(entry) {
                found.requests += 1;
                found.last = entry.index;
            }
        }
        let stored = file.and_then(|file| file.store.as_ref());
        found.keys = if found.requests > 0 {
            let mut store = stored.cloned().unwrap_or_default();
            log.iter().filter(is_normal).for_each(|entry| {
                // Only conf changes can fail, and they are filtered out.
                let _ = store.apply(entry);
            });
            count_unexpired_keys(&store)
        } else {
            stored.map_or(0, count_unexpired_keys)
        };
        found
    }

    /// Fails if starting would drop keys without the operator's consent, and logs what is skipped
    /// otherwise. Only keys that this member has served can block its start.
    pub fn check(&self, config: &Config, last_user: LastUser) -> Result<(), StartError> {
        let Self { keys, requests, .. } = *self;
        if keys > 0 && last_user == LastUser::Stele && !config.drop_v2_data {
            tracing::error!(
                keys,
                "old members have written keys to the v2 store, which this member does not serve"
            );
            return Ok(());
        }
        if keys > 0 && last_user == LastUser::Upgraded && !config.drop_v2_data {
            tracing::warn!(
                keys,
                "the newest snapshot file still holds keys of the v2 store, which are not served; until the next snapshot \
                 'etcdutl migrate-v2' can turn them into keys of the v3 API"
            );
            return Ok(());
        }
        if keys > 0 && !config.drop_v2_data {
            let dir = config.data_dir.display();
            return Err(StartError::Fatal {
                message: CUSTOM_CONTENT_MESSAGE,
                error: format!(
                    "the v2 store holds {keys} keys, which this release does not serve; nothing was changed. Turn them \
                     into keys of the v3 API with 'etcdutl migrate-v2 {dir}', or drop them by starting once with \
                     --v2-deprecation=write-only-drop-data"
                ),
            });
        }
        if keys > 0 {
            tracing::warn!(keys, requests, "dropped the keys of the v2 store");
        } else if requests > 0 {
            tracing::info!(requests, "skipped requests for the v2 store in the log");
        }
        Ok(())
    }
}

fn count_unexpired_keys(store: &Store) -> usize {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| i64::try_from(now.as_nanos()).unwrap_or(i64::MAX));
    let keys = store.keys();
    keys.filter(|key| key.expires.is_none_or(|end| end > now))
        .count()
}

/// Returns whether an entry affects only the v2 store. v2 requests about members or the cluster
/// version are still applied.
fn is_v2_user_request(entry: &Entry) -> bool {
    membership::is_legacy_entry(&entry.data)
        && !matches!(
            membership::LegacyRequest::decode(&entry.data),
            Ok((
                _,
                membership::LegacyRequest::SetAttributes { .. }
                    | membership::LegacyRequest::SetVersion(_)
            ))
        )
}
