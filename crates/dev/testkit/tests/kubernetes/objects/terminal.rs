//! Runner for the manual's commands.
//!
//! Each output line of the manual must appear in the actual output, in order. A word with a digit
//! matches any such word, and `...` stands for omitted lines.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::{Server, etcdctl, own};

use crate::control_plane::{ApiServer, Tools, eventually};

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../../docs/operating/kubernetes-objects.md"
);
/// The revisions before the deletion and at its end in the manual.
const PRINTED_REVISIONS: [&str; 2] = ["4106", "4161"];

/// The shell of the operator.
pub struct Terminal {
    variables: Vec<(&'static str, String)>,
    pub api: ApiServer,
    /// The actual values of [`PRINTED_REVISIONS`].
    pub revisions: [String; 2],
}

impl Terminal {
    pub fn new(tools: &Tools, api: ApiServer, etcd: &Server, backup_url: String) -> Self {
        let path = |path: &Path| path.display().to_string();
        Self {
            variables: vec![
                ("PATH", search_path(tools)),
                ("HOME", path(api.home())),
                ("KUBECONFIG", path(&api.kubeconfig())),
                ("ETCDCTL_ENDPOINTS", etcd.endpoint()),
                ("ETCDCTL_DIAL_TIMEOUT", "5m".to_owned()),
                ("BACKUPS", backup_url),
            ],
            api,
            revisions: Default::default(),
        }
    }

    /// Runs the commands under a heading, and returns the output of the last one.
    pub fn run_section(&self, heading: &str) -> String {
        let page = fs::read_to_string(PAGE).unwrap();
        let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
        let section = rest.split("\n##").next().unwrap();
        let mut last = None;
        for block in section.split("```console").skip(1) {
            for step in block.split("\n```").next().unwrap().split("\n$ ").skip(1) {
                let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
                last = Some(self.run(command, expected));
            }
        }
        last.expect("the section has a command")
    }

    fn run(&self, printed: &str, expected: &str) -> String {
        let revisions = PRINTED_REVISIONS.iter().zip(&self.revisions);
        let script = revisions.fold(printed.to_owned(), |script, (from, to)| {
            script.replace(&format!(" {from} "), &format!(" {to} "))
        });
        let mut is_retry = false;
        eventually(printed, || {
            let mut bash = Command::new("bash");
            bash.args(["-o", "pipefail", "-c", &format!("exec 2>&1; {script}")]);
            bash.env_clear()
                .envs(self.variables.clone())
                .current_dir(self.api.home());
            // `etcdctl` rejects a variable together with its flag.
            if !script.contains("--command-timeout") {
                bash.env("ETCDCTL_COMMAND_TIMEOUT", "5m");
            }
            bash.stdout(std::process::Stdio::piped());
            let output = etcdctl::finish(bash, b"");
            let text = output.out();
            // A busy machine can cause timeouts, and let the API server's caches lag.
            let is_transient = [
                "imeout",
                "deadline",
                "being terminated",
                "initializing",
                "unable to transform",
            ]
            .iter()
            .any(|word| text.contains(word));
            if output.code != 0 && is_transient {
                is_retry = true;
                return Err(text);
            }
            // A repeated command finds what its first attempt has done.
            let is_done = is_retry && (text.contains("already") || text.contains("(NotFound)"));
            assert!(output.code == 0 || is_done, "{script}\n{text}");
            let mut actual = text.lines().map(masked);
            for line in expected.lines().filter(|line| *line != "..." && !is_retry) {
                assert!(
                    actual.any(|found| found == masked(line)),
                    "{script}\nlacks {line}\n{text}"
                );
            }
            Ok(text)
        })
    }

    /// Reads the revisions as the manual tells the operator to.
    pub fn find_revisions(&mut self) {
        self.revisions =
            latest_deletion(&self.run_section("Find out when")).map(|it| it.to_string());
    }

    /// Returns the manifests without the comments before them.
    pub fn manifests(&self) -> String {
        let text = fs::read_to_string(self.api.home().join("shop.yaml")).unwrap();
        text.split_once("---\n").unwrap().1.to_owned()
    }
}

/// Returns the revisions before the latest deletion and at its end, by the manual's rule.
pub fn latest_deletion(history: &str) -> [i64; 2] {
    let entries: Vec<(i64, &str)> = history
        .split("# ")
        .filter_map(|it| Some((it.split(',').next()?.parse().ok()?, it)))
        .collect();
    let intact = entries
        .iter()
        .rposition(|(_, it)| it.contains(" PUT,") && !it.contains("deletionTimestamp"));
    [
        entries[intact.unwrap() + 1].0 - 1,
        entries.last().unwrap().0,
    ]
}

fn masked(line: &str) -> Vec<&str> {
    // The backup qualifies a time that it does not know exactly.
    let words = line
        .split_whitespace()
        .filter(|word| !["about", "before"].contains(word));
    words
        .map(|word| {
            if word.contains(|c: char| c.is_ascii_digit()) {
                "N"
            } else {
                word
            }
        })
        .collect()
}

fn search_path(tools: &Tools) -> String {
    let programs = [own::etcdctl(), own::etcdutl(), tools.path("kubectl")];
    let directories = programs
        .iter()
        .filter_map(|program| program.parent().map(Path::display));
    let ours: Vec<_> = directories.map(|directory| directory.to_string()).collect();
    format!("{}:{}", ours.join(":"), std::env::var("PATH").unwrap())
}
