//! Snapshots: saving them to disk, and transferring the database between members.

pub(crate) mod receive;
pub(crate) mod save;
pub(crate) mod send;
