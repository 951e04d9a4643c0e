//! Tests with a real Kubernetes API server, controller manager, `kubeadm`, `kubectl` and `helm`.
//!
//! There is no kubelet; `chart` runs its pods as processes. The programs come from `scripts/tool.sh`;
//! without a network, the tests are skipped.

// The tests use real clocks, threads and files.
#![allow(clippy::disallowed_methods)]

mod control_plane;

mod certificates;
mod chart;
mod failover;
mod guard_rails;
mod kubeadm;
mod objects;
mod recovery;
mod split;
