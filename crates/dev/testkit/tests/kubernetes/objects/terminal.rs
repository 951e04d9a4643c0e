//! Runner for the manual's commands.
//!
//! Each output line of the manual must appear in the actual output, in order. A word with a digit
//! matches any such word, and `...` stands for omitted lines. A command is repeated after a timeout,
//! and must then still account for each line.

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
        let mut failed_attempts = String::new();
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
                failed_attempts.push_str(&text);
                return Err(text);
            }
            let is_done = !failed_attempts.is_empty() && has_only_repetition_errors(&text);
            assert!(output.code == 0 || is_done, "{script}\n{text}");
            if let Some(line) = missing_line(expected, &text, &failed_attempts) {
                panic!("{script}\nlacks {line}\n{text}\nEarlier attempts:\n{failed_attempts}");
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

/// Returns the first line of `expected` that `output` lacks.
///
/// A command that makes changes cannot repeat those of its `failed_attempts`. A line of such a
/// command may therefore come from one of these attempts, or `output` may report that the line's
/// object has been changed already.
fn missing_line<'a>(expected: &'a str, output: &str, failed_attempts: &str) -> Option<&'a str> {
    let is_change = |line: &str| {
        [" created", " deleted", " SUCCESS"]
            .iter()
            .any(|word| line.ends_with(word))
    };
    let is_resumed = !failed_attempts.is_empty() && expected.lines().any(is_change);
    let mut rest = output.lines();
    expected.lines().filter(|line| *line != "...").find(|line| {
        let is_same = |found: &str| masked(found) == masked(line);
        let mut ahead = rest.clone();
        if ahead.any(is_same) {
            rest = ahead;
            return false;
        }
        let is_repeated = |found: &str| is_repetition_of(found, line);
        !(is_resumed && (failed_attempts.lines().any(is_same) || output.lines().any(is_repeated)))
    })
}

/// Returns whether `error` is what `kubectl` prints when it repeats the change that `line` reports,
/// such as `service/web created` or `namespace "shop" deleted`.
fn is_repetition_of(error: &str, line: &str) -> bool {
    let words: Vec<&str> = line
        .split(['/', ' ', '"'])
        .filter(|it| !it.is_empty())
        .collect();
    let (kind, name, reason) = match words[..] {
        [kind, name, "created"] => (kind, name, "already"),
        [kind, name, "deleted"] => (kind, name, "(NotFound)"),
        _ => return false,
    };
    // An error names the object as `services "web"`, `jobs.batch "import"` or `Service "web"`.
    let Some((before, _)) = error.split_once(&format!(" \"{name}\"")) else {
        return false;
    };
    let first_word = |text: &str| text.split('.').next().unwrap().to_lowercase();
    let found = first_word(before.rsplit(' ').next().unwrap());
    let kind = first_word(kind);
    error.contains(reason) && [format!("{kind}s"), kind].contains(&found)
}

/// Returns whether `kubectl` has failed only because an earlier attempt had made its changes.
fn has_only_repetition_errors(output: &str) -> bool {
    let is_error = |line: &&str| {
        ["Error", "error", "The "]
            .iter()
            .any(|word| line.starts_with(word))
    };
    let mut errors = output.lines().filter(is_error).peekable();
    errors.peek().is_some()
        && errors.all(|line| line.contains("already") || line.contains("(NotFound)"))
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

#[test]
fn repeated_command_must_account_for_each_line() {
    let timeout = "error: timeout\n";
    // A command that only reads must print everything again.
    assert_eq!(missing_line("a\n...\nb", "a\nx\nb", timeout), None);
    assert_eq!(missing_line("a\nb", "a", "b\nerror: timeout"), Some("b"));
    assert_eq!(missing_line("a\nb", "b\na", timeout), Some("b"));

    let expected = "serviceaccount/web created\nservice/web created\njob.batch/import created";
    let account = "Error from server (AlreadyExists): serviceaccounts \"web\" already exists";
    let service = "The Service \"web\" is invalid: provided IP is already allocated";
    let output = format!("job.batch/import created\n{account}");
    let lacks = |output: &str, earlier| missing_line(expected, output, earlier);
    assert_eq!(lacks(&output, ""), Some("serviceaccount/web created"));
    assert_eq!(lacks(&output, timeout), Some("service/web created"));
    assert_eq!(lacks(&output, "service/web created\nerror: timeout"), None);
    assert_eq!(lacks(&format!("{output}\n{service}"), timeout), None);
    let gone = "Error from server (NotFound): namespaces \"shop\" not found";
    assert!(is_repetition_of(gone, "namespace \"shop\" deleted"));

    assert!(has_only_repetition_errors(&output));
    let forbidden = format!("{output}\nError from server (Forbidden): no");
    assert!(!has_only_repetition_errors(&forbidden));
    assert!(!has_only_repetition_errors("bash: kubectl: not found"));
}
