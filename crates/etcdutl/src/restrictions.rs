//! Stored state that makes a restored or recovered cluster reject requests: authentication and
//! alarms.

use std::path::Path;
use std::time::Duration;

use api::authpb::User;
use api::etcdserverpb::{AlarmMember, AlarmType};
use backend::{Bucket, Source, SourceError};
use prost::Message as _;

use crate::Error;
use crate::files::{self, Database};

/// How an administrator authenticates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Login {
    /// Authentication is disabled.
    #[default]
    None,
    /// As `root`, with a password.
    Password,
    /// With a client certificate, because `root` has no password.
    Certificate,
}

/// The restrictions in one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// How an administrator authenticates.
    pub login: Login,
    /// Whether a NOSPACE alarm is active.
    pub no_space: bool,
    /// Whether a CORRUPT alarm is active.
    pub corrupt: bool,
}

impl Restrictions {
    pub(crate) fn read(source: &dyn Source) -> Result<Self, Error> {
        let failed = |error: SourceError| Error::Other(error.to_string());
        let mut found = Self::default();
        let mut note_alarm = |key: &[u8], _: &[u8]| {
            let kind = AlarmMember::decode(key).map_or(0, |alarm| alarm.alarm);
            found.no_space |= kind == AlarmType::Nospace as i32;
            found.corrupt |= kind == AlarmType::Corrupt as i32;
        };
        source
            .for_each(Bucket::Alarm, &mut note_alarm)
            .map_err(failed)?;
        let enabled = source.get(Bucket::Auth, b"authEnabled").map_err(failed)?;
        if enabled.as_deref() == Some(&[1]) {
            let root = source.get(Bucket::AuthUsers, b"root").map_err(failed)?;
            let options = root.and_then(|record| User::decode(record).ok()?.options);
            found.login = match options {
                Some(options) if options.no_password => Login::Certificate,
                _ => Login::Password,
            };
        }
        Ok(found)
    }

    /// Returns, for each active alarm, its effect and the remedy.
    pub fn alarms(self) -> impl Iterator<Item = &'static str> {
        let no_space = self.no_space.then_some(
            "a NOSPACE alarm is active, so a cluster with this data rejects writes: run 'etcdctl alarm disarm' on it, after \
             freeing space or raising --quota-backend-bytes if necessary",
        );
        let corrupt = self.corrupt.then_some(
            "a CORRUPT alarm is active, so a cluster with this data rejects requests: run 'etcdctl alarm disarm' on it if \
             the data comes from an intact member",
        );
        no_space.into_iter().chain(corrupt)
    }
}

/// Logs a warning for each alarm in `database`.
pub(crate) fn warn_of_alarms(database: &Database) {
    for alarm in Restrictions::read(database).unwrap_or_default().alarms() {
        tracing::warn!("{alarm}");
    }
}

/// Logs a warning for each alarm in a database that a restore has written.
pub(crate) fn warn_of_restored_alarms(path: &Path) {
    // The restore is complete, and a member may already have locked the file.
    if let Ok(database) = Database::open(files::real(), path, Some(Duration::from_millis(1))) {
        warn_of_alarms(&database);
    }
}
