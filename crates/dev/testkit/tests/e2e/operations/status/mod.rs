//! `etcdctl status`: each test brings about faults, follows the findings, and sees them end.
//!
//! The console's tests in `console/advice.rs` provoke the remaining findings of the same crate.

mod data;
mod members;
mod upkeep;

use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;
use testkit::{Cluster, Etcdctl, Output, Server, etcdctl, own, wait};

/// Without syncs, a busy machine is no slow disk.
const FLAGS: [&str; 2] = ["--unsafe-no-fsync", "--bcrypt-cost=4"];

fn three() -> [PathBuf; 3] {
    [own::etcd(), own::etcd(), own::etcd()]
}

/// Starts a cluster with [`FLAGS`] and `args`.
fn start(binaries: &[PathBuf], args: &[&str]) -> Cluster {
    Cluster::start(binaries, &[&FLAGS[..], args].concat())
}

/// Someone who knows one endpoint, and has a shell.
struct Operator {
    etcdctl: Etcdctl,
    flags: Vec<String>,
}

impl Operator {
    fn at(server: &Server) -> Self {
        Self {
            etcdctl: Etcdctl::new(own::etcdctl(), server.url()),
            flags: Vec::new(),
        }
    }

    fn run(&self, args: &[&str]) -> Output {
        let flags = self.flags.iter().map(String::as_str);
        self.etcdctl.run(flags.chain(args.iter().copied()))
    }

    /// Waits for a status that satisfies `condition`, and checks the exit code of each one.
    fn wait_for(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let mut last = String::new();
        let found = wait::until(2 * wait::TIMEOUT, || {
            let output = self.run(&["status", "-w", "json"]);
            last = output.out() + &output.err();
            assert!(!last.contains("secret"), "{last}");
            let status: Value = serde_json::from_str(&output.out()).expect(&last);
            let codes = [("healthy", 0), ("degraded", 6), ("unavailable", 7)];
            let verdict = status["verdict"].as_str().unwrap();
            assert!(codes.contains(&(verdict, output.code)), "{last}");
            condition(&status).then_some(status)
        });
        found.unwrap_or_else(|| panic!("expected {what}: {last}"))
    }

    /// Waits until the findings are exactly `names`, and returns the status.
    fn sees(&self, names: &[&str]) -> Value {
        self.wait_for(&format!("{names:?}"), |status| names_of(status) == names)
    }

    /// Waits until `name` is the only fault, concerns exactly `members` and says `text`, and returns
    /// that finding. On a busy machine, a run may miss details, and the leader may flap as well.
    fn finds(&self, name: &str, members: &[&str], text: &str) -> Value {
        let status = self.wait_for(&format!("{name} with {text:?}"), |status| {
            let [first, others @ ..] = &status["findings"].as_array().unwrap()[..] else {
                return false;
            };
            let is_no_fault =
                |it: &Value| it["severity"] == "note" || it["name"] == "leader_flapping";
            first["name"] == name
                && first["members"] == Value::from(members)
                && contains(first, text)
                && others.iter().all(is_no_fault)
        });
        status["findings"][0].clone()
    }

    fn sees_health(&self) -> Value {
        self.wait_for("health", |status| status["verdict"] == "healthy")
    }

    /// Runs the command of a finding or a step.
    fn paste(&self, step: &Value) -> Output {
        let command = step["command"].as_str().unwrap();
        assert!(command.contains("--endpoints="), "{step}");
        let folder = own::etcdctl().parent().unwrap().to_owned();
        let path = format!("{}:{}", folder.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("bash");
        shell.args(["-c", command]).env_clear().env("PATH", path);
        shell.envs(self.etcdctl.env.clone());
        shell.stdout(Stdio::piped()).stderr(Stdio::piped());
        etcdctl::finish(shell, &[])
    }

    /// Runs the command of a finding until it prints `text`.
    fn reads(&self, finding: &Value, text: &str) {
        let mut last = String::new();
        let found = wait::until(wait::TIMEOUT, || {
            let output = self.paste(finding);
            last = output.out() + &output.err();
            output.out().contains(text).then_some(())
        });
        assert!(found.is_some(), "expected {text:?}: {last}");
    }

    /// Follows the worst finding for as long as it is `name`. An election can interrupt a command.
    fn repairs(&self, name: &str) {
        self.wait_for(&format!("the end of {name}"), |status| {
            let finding = &status["findings"][0];
            if finding["name"] == name && finding["command"] != "" {
                println!("{:?}", self.paste(finding).err());
            }
            !names_of(status).contains(&name) && status["verdict"] != "unavailable"
        });
    }
}

/// Returns the names of the findings, without a note that a busy machine can cause for many minutes.
fn names_of(status: &Value) -> Vec<&str> {
    let findings = status["findings"].as_array().unwrap().iter();
    let names = findings.map(|it| it["name"].as_str().unwrap());
    names.filter(|name| *name != "past_elections").collect()
}

fn contains(value: &Value, text: &str) -> bool {
    value.to_string().contains(text)
}
