//! A trial of Stele beside real etcd: the page's commands, and what a learner can do to the voters.

use std::fs;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{cache, need};

use super::hosts::Hosts;
use super::output::Bindings;
use super::page::{self, Step};
use super::run::{self, Mismatch};

const TRY: &str = "docs/migrating/try.md";

/// The value of a key in the cluster, and its replacement in a diverged learner.
const VALUE: &str = "the-original-value";
const DIVERGED: &str = "a-diverged-value!!";

/// Three voters of real etcd, whose leader compares all members' hashes every second.
struct Trial {
    version: Version,
    hosts: Hosts,
    bindings: Bindings,
    _copy_ports: [Port; 2],
}

impl Trial {
    fn start(version: Version, etcd: &std::path::Path) -> Self {
        let check = match version {
            Version::V35 => "ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME=1s",
            _ => "ETCD_CORRUPT_CHECK_TIME=1s",
        };
        let mut hosts = Hosts::start(3, etcd, version.minor(), &[check]);
        // The page shows hashes, so a repeated attempt must not write twice.
        let create = format!(
            r#"printf '%s\n' 'create("app/key") = "0"' '' 'put app/key {VALUE}' '' '' | etcdctl txn"#
        );
        hosts.eventually(1, &format!("{create}; etcdctl get app/key"), VALUE);
        hosts.eventually(1, "etcdctl endpoint health", "is healthy");

        let mut bindings = run::port_bindings(&hosts.shell);
        let copy_ports = [Port::reserve(), Port::reserve()];
        for (documented, port) in ["12379", "12380"].into_iter().zip(&copy_ports) {
            bindings.bind(documented, &port.number().to_string());
        }
        Self {
            version,
            hosts,
            bindings,
            _copy_ports: copy_ports,
        }
    }

    /// The steps of a section, with this cluster's addresses in place of the page's.
    fn steps(anchor: &str) -> Vec<Step> {
        let localize = |text: &mut String| *text = text.replace("10.0.0.", "127.0.0.");
        let mut steps = page::steps(&cache::workspace().join(TRY), Some(anchor));
        for step in &mut steps {
            localize(&mut step.command);
            step.expected.iter_mut().for_each(localize);
        }
        steps
    }

    fn follow(&mut self, anchor: &str) -> Result<(), Mismatch> {
        let steps = Self::steps(anchor);
        self.hosts.shell.run("cd");
        run::run_in(&mut self.hosts.shell, &mut self.bindings, &steps)
    }

    /// Stops the learner, and changes a value in its database without changing its length.
    fn diverge_learner(&mut self) {
        self.hosts.shell.run("kill $learner; wait $learner");
        let file = self.hosts.shell.home().join("learner.etcd/member/snap/db");
        let mut bytes = fs::read(&file).unwrap();
        let found = |start: &usize| bytes[*start..].starts_with(VALUE.as_bytes());
        let starts: Vec<usize> = (0..bytes.len()).filter(found).collect();
        assert!(!starts.is_empty(), "the learner has not stored the value");
        for start in starts {
            bytes[start..start + VALUE.len()].copy_from_slice(DIVERGED.as_bytes());
        }
        fs::write(file, bytes).unwrap();
    }
}

#[test]
fn the_trial_runs_as_printed_and_leaves_the_cluster_unchanged() {
    let version = Version::V36;
    let etcd = need!(interop::etcd(version));
    run::attempts(|| {
        let mut trial = Trial::start(version, &etcd);
        // `snapshot save` prints the storage version, which follows the cluster version.
        trial
            .hosts
            .wait_for_http(1, "/version", r#""storage":"3.6.0""#);
        trial.follow("step-1-check-the-running-cluster")?;
        trial.follow("step-2-run-stele-on-a-snapshot")?;
        trial.follow("add-the-learner")?;
        trial.follow("start-the-learner")?;
        trial.follow("compare-the-learner-with-the-voters")?;
        trial.follow("remove-the-learner")?;

        let hosts = &mut trial.hosts;
        hosts.wait_for_cluster_version(version.minor());
        hosts.eventually(1, "etcdctl put after trial", "OK");
        hosts.eventually(1, r#"echo "<$(etcdctl alarm list 2>&1)>""#, "<>");
        Ok(())
    });
}

fn learner_hazards(mut trial: Trial) -> Result<(), Mismatch> {
    trial.follow("add-the-learner")?;
    trial.follow("start-the-learner")?;
    let second = "! etcdctl member add m5 --learner --peer-urls http://10.0.0.5:2380";
    let second = trial.bindings.substitute(second);
    trial.hosts.eventually(1, &second, "too many learner");

    // A stopped learner does not hold up writes.
    trial.diverge_learner();
    let start = &Trial::steps("start-the-learner")[0].command;
    let start = trial.bindings.substitute(start);
    let hosts = &mut trial.hosts;
    hosts.eventually(1, "etcdctl put without learner", "OK");
    hosts.wait_for_cluster_version(trial.version.minor());

    // A diverged one does, until the page's remedy is applied.
    hosts.shell.run(&format!("cd; {start}"));
    hosts.eventually(1, "etcdctl alarm list", "CORRUPT");
    hosts.eventually(1, "! etcdctl put during alarm", "corrupt cluster");
    let [remedy] = page::scripts(TRY, "if-the-learner-raises-an-alarm");
    let remedy = trial.bindings.substitute(&remedy);
    // A check that was in flight can raise the alarm once more, so repeat as the page says.
    hosts.eventually(1, &format!("{remedy}etcdctl put after alarm"), "OK");
    Ok(())
}

#[test]
fn a_learner_takes_the_only_slot_and_raises_corrupt_if_it_diverges() {
    let is_long = std::env::var_os("STELE_LONG").is_some();
    for version in [Version::V35, Version::V36, Version::V37] {
        if version == Version::V35 || is_long {
            let etcd = need!(interop::etcd(version));
            run::attempts(|| learner_hazards(Trial::start(version, &etcd)));
        }
    }
}
