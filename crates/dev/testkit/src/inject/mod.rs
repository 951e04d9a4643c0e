//! Fault injection into servers, their disks and their network.

pub mod damage;
pub mod failpoints;
pub mod links;
pub mod syncs;
pub mod tmpfs;
