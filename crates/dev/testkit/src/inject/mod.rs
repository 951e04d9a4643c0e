//! Fault injection into servers, their disks and their network.

pub mod damage;
pub mod failpoints;
pub mod links;
mod shim;
pub mod slow_disk;
pub mod syncs;
pub mod tmpfs;
