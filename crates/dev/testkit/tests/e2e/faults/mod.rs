//! Tests that inject crashes, disk errors, corruption and malicious input.

mod acknowledged;
mod broken_disks;
mod checked_load;
mod cleanups;
pub(crate) mod corruption;
mod disruptions;
mod failpoints;
mod hostile_clients;
mod hostile_peers;
mod lagging;
mod large_responses;
mod large_restart;
pub(crate) mod leadership;
mod memory_budget;
mod near_quota;
mod new_watchers;
mod outdated_permissions;
mod refusals;
mod request_ids;
mod sigkill;
mod silent_start;
mod slow_commits;
mod succession;
mod tight_disks;
mod tunnels;
mod upstream_bugs;
mod watch_memory;
