//! The provenance of a snapshot file: what the restored member needs to know about the cluster that
//! the data comes from, in order to continue its backups.

use std::path::Path;
use std::sync::Arc;

use backend::{Bucket, Source as _, SourceError};
use backup::Id;
use backup::write::MarkerContent;
use disk::Fs;

use crate::files::Database;

/// Returns the `backup-history` marker for `copy`, an unchanged copy of a snapshot file.
pub(super) fn marker(fs: &Arc<dyn Fs>, copy: &Path) -> MarkerContent {
    // The restore replaces these records, so their damage must not fail it.
    let database = Database::open(fs.clone(), copy, None).ok();
    let members = database.and_then(|database| member_ids(&database).ok());
    MarkerContent {
        marker: None,
        former_members: members.unwrap_or_default(),
        url: None,
    }
}

/// Returns the IDs of the present and the removed members.
fn member_ids(database: &Database) -> Result<Vec<Id>, SourceError> {
    let mut ids = Vec::new();
    for bucket in [Bucket::Members, Bucket::MembersRemoved] {
        database.for_each(bucket, &mut |key, _| {
            let id = u64::from_str_radix(&String::from_utf8_lossy(key), 16);
            ids.extend(id.map(Id));
        })?;
    }
    Ok(ids)
}
