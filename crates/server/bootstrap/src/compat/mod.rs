//! The steps of a start that exist only for old etcd releases.

pub(crate) mod alarms;
pub(crate) mod members;
pub(crate) mod v2_keys;
