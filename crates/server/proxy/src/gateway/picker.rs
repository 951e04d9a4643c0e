//! Selection of the member for each new connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use discovery::SrvRecord;

/// A member and its reachability.
#[derive(Debug)]
pub(super) struct Remote {
    address: String,
    priority: u16,
    weight: u16,
    inactive: AtomicBool,
}

impl Remote {
    pub fn new(service: &SrvRecord) -> Self {
        Self {
            address: go_compat::join_host_port(&service.target, &service.port.to_string()),
            priority: service.priority,
            weight: service.weight,
            inactive: AtomicBool::new(false),
        }
    }

    /// Returns the member's `host:port`.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn is_active(&self) -> bool {
        !self.inactive.load(Ordering::Relaxed)
    }

    pub fn set_active(&self, active: bool) {
        self.inactive.store(!active, Ordering::Relaxed);
    }
}

/// Selects members by the priority and weight rules of SRV records.
#[derive(Debug)]
pub(super) struct Picker {
    remotes: Vec<Arc<Remote>>,
    next_index: AtomicUsize,
}

impl Picker {
    pub fn new(remotes: Vec<Remote>) -> Self {
        Self {
            remotes: remotes.into_iter().map(Arc::new).collect(),
            next_index: AtomicUsize::new(0),
        }
    }

    pub fn remotes(&self) -> &[Arc<Remote>] {
        &self.remotes
    }

    /// Picks an active member with the lowest priority number: by weight, or round-robin if all
    /// weights are zero. If only some weights are zero, those members together get 1% of the
    /// connections.
    pub fn pick(&self) -> Option<Arc<Remote>> {
        let active = || self.remotes.iter().filter(|remote| remote.is_active());
        let best = active().map(|remote| remote.priority).min()?;
        let (weighted, unweighted): (Vec<_>, Vec<_>) = active()
            .filter(|remote| remote.priority == best)
            .partition(|remote| remote.weight > 0);
        if weighted.is_empty() || (!unweighted.is_empty() && rand::random_range(0..100) == 0) {
            let index = self.next_index.fetch_add(1, Ordering::Relaxed);
            return unweighted.get(index % unweighted.len()).copied().cloned();
        }
        let total: u32 = weighted.iter().map(|remote| u32::from(remote.weight)).sum();
        let mut point = rand::random_range(0..total);
        let chosen = weighted.iter().find(|remote| {
            let weight = u32::from(remote.weight);
            let here = point < weight;
            point = point.saturating_sub(weight);
            here
        });
        chosen.copied().cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn picker(records: &[(u16, u16)]) -> Picker {
        let remote = |(at, &(priority, weight)): (usize, &(u16, u16))| {
            Remote::new(&SrvRecord {
                priority,
                weight,
                target: format!("m{at}"),
                port: 1,
            })
        };
        Picker::new(records.iter().enumerate().map(remote).collect())
    }

    fn counts(picker: &Picker, picks: usize) -> Vec<usize> {
        let mut counts = vec![0; picker.remotes.len()];
        for _ in 0..picks {
            let picked = picker.pick().unwrap();
            let at = picker.remotes.iter().position(|r| Arc::ptr_eq(r, &picked));
            counts[at.unwrap()] += 1;
        }
        counts
    }

    #[test]
    fn round_robins_over_active_members() {
        let picker = picker(&[(0, 0), (0, 0), (0, 0)]);
        assert_eq!(counts(&picker, 300), [100, 100, 100]);
        picker.remotes[1].set_active(false);
        assert_eq!(counts(&picker, 300), [150, 0, 150]);
        picker.remotes.iter().for_each(|r| r.set_active(false));
        assert!(picker.pick().is_none());
    }

    #[test]
    fn picks_lowest_priority_by_weight() {
        let picker = picker(&[(1, 9), (0, 30), (0, 10), (0, 0)]);
        let shares = counts(&picker, 10_000);
        assert_eq!(shares[0], 0);
        assert!(shares[1] > 2 * shares[2] && shares[2] > 1_000);
        assert!(shares[3] > 0 && shares[3] < 500);
        for remote in &picker.remotes[1..] {
            remote.set_active(false);
        }
        assert_eq!(counts(&picker, 10)[0], 10);
    }
}
