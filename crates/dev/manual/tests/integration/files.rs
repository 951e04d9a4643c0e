//! Tests that the generated documentation and completions are current, cover every flag, and are
//! valid.

use std::process::Command;

use clap_complete::Shell;
use config::Section;

fn listed() -> Vec<&'static str> {
    config::flags()
        .filter(|flag| !matches!(flag.section, Section::Hidden | Section::FileOnly))
        .map(|flag| flag.name)
        .collect()
}

fn read_page(path: &str) -> String {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
    std::fs::read_to_string(format!("{root}/{path}")).unwrap()
}

/// Returns a page of `docs/reference` as the site has it.
fn site_page(name: &str) -> String {
    let sections = manual::site_sections();
    let (_, section) = sections.iter().find(|(page, _)| *page == name).unwrap();
    format!("{}{section}", read_page(&format!("docs/reference/{name}")))
}

#[test]
fn reference_pages_are_current() {
    for (path, section) in manual::generated_sections() {
        let document = read_page(path);
        let updated = manual::replace_section(&document, &section);
        assert!(
            document == updated.expect("the page has both markers"),
            "run `just manual target/manual` and commit {path}"
        );
    }
}

#[test]
fn configuration_reference_lists_every_flag() {
    let document = site_page("configuration.md");
    for name in listed() {
        assert!(document.contains(&format!("| `--{name}` |")), "{name}");
    }
}

#[test]
fn metrics_reference_lists_families_that_have_no_series_at_first() {
    let document = site_page("metrics.md");
    for start in [
        "| `etcd_debugging_server_alarms` | gauge | `alarm_type`, `server_id` |",
        "| `grpc_server_handling_seconds` | histogram |",
        "| `stele_prefix_limit_exceeded_total` | counter | `depth`, `mode`, `prefix` |",
        "| `stele_tls_expiry_timestamp_seconds` | gauge | `material`, `port` |",
    ] {
        assert!(document.contains(start), "{start}");
    }
}

/// The roff pages walk the command trees directly, so they are an independent list of commands and flags.
#[test]
fn tool_references_list_every_command_and_flag() {
    for program in [etcdctl::program(), etcdutl::program()] {
        let tool = program.root.name();
        let document = site_page(&format!("{tool}.md"));
        let roff = program.manual().replace("\\-", "-").replace("\\(dq", "\"");
        let commands: Vec<&str> = roff.split("\n.SS \"").skip(1).collect();
        assert!(commands.len() > 20, "{tool}");
        for command in commands {
            let usage = command.lines().next().unwrap().strip_suffix('"').unwrap();
            let usage_line = format!("Usage:\n  {tool} {usage}");
            assert!(document.contains(&usage_line), "{tool} {usage}");
        }
        for line in roff.lines().filter(|line| line.starts_with("\\fB-")) {
            let (_, rest) = line.split_once("--").unwrap();
            let (name, _) = rest.split_once("\\fR").unwrap();
            assert!(
                document.contains(&format!("`--{name}` |")),
                "{tool} --{name}"
            );
        }
    }
}

#[test]
fn man_page_lists_every_flag() {
    let page = String::from_utf8(manual::page().unwrap()).unwrap();
    let plain = page.replace("\\-", "-");
    for name in listed() {
        assert!(plain.contains(&format!("--{name}")), "{name}");
    }
    assert!(plain.contains("ETCD_PEER_CLIENT_CERT_AUTH"));
    assert!(
        page.lines().any(|line| line.starts_with(".TH etcd 8 ")),
        "{}",
        &page[..200]
    );
}

/// Returns bash's completions for a line that ends with `words`. Bash treats `=` as a separate
/// word.
fn complete(words: &[&str]) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let (name, script) = manual::completion(Shell::Bash);
    std::fs::write(dir.path().join(name), script).unwrap();
    std::fs::write(dir.path().join("settings.yml"), "").unwrap();
    std::fs::create_dir(dir.path().join("data")).unwrap();
    let quoted: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
    let line = format!(
        "source ./{name}; COMP_WORDS=(etcd {}); COMP_CWORD={}; _etcd; printf '%s\\n' \"${{COMPREPLY[@]}}\"",
        quoted.join(" "),
        words.len(),
    );
    let output = Command::new("bash")
        .args(["-c", &line])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let offered = String::from_utf8(output.stdout).unwrap();
    let offered = offered.lines().filter(|line| !line.is_empty());
    offered.map(str::to_owned).collect()
}

#[test]
fn bash_completes_options_with_one_dash_and_two() {
    assert_eq!(
        complete(&["--peer-client-cert-a"]),
        ["--peer-client-cert-auth"]
    );
    assert_eq!(
        complete(&["-peer-client-cert-a"]),
        ["-peer-client-cert-auth"]
    );
    let all = complete(&["--"]);
    for name in listed() {
        assert!(all.contains(&format!("--{name}")), "{name}");
    }
    // A boolean flag does not consume the next word.
    assert_eq!(complete(&["--pre-vote", "--vers"]), ["--version"]);
}

#[test]
fn bash_completes_values() {
    let state = "--initial-cluster-state";
    assert_eq!(complete(&[state, "ex"]), ["existing"]);
    assert_eq!(complete(&[state, "="]), ["new", "existing"]);
    assert_eq!(complete(&["-initial-cluster-state", "=", "n"]), ["new"]);
    assert_eq!(complete(&["--pre-vote", "="]), ["true", "false"]);
    assert_eq!(complete(&["--pre-vote", "=", "f"]), ["false"]);
    assert_eq!(complete(&["--config-file", "set"]), ["settings.yml"]);
    assert_eq!(complete(&["--data-dir", "=", "d"]), ["data"]);
    assert_eq!(complete(&["--name", ""]), [""; 0]);
}

/// Also checks the script's syntax if the shell is installed.
#[test]
fn zsh_and_fish_scripts_list_every_flag() {
    for (shell, program) in [(Shell::Zsh, "zsh"), (Shell::Fish, "fish")] {
        let (file, script) = manual::completion(shell);
        for name in listed() {
            assert!(script.contains(name), "{shell}: {name}");
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(file), &script).unwrap();
        let checked = Command::new(program)
            .args(["-n", file])
            .current_dir(dir.path())
            .output();
        if let Ok(checked) = checked {
            let errors = String::from_utf8_lossy(&checked.stderr);
            assert!(
                checked.status.success() && errors.is_empty(),
                "{shell}: {errors}"
            );
        }
    }
}

/// The man pages have a roff header and list the commands.
#[test]
fn tools_have_man_pages_and_completions() {
    let files = manual::tools();
    let content = |name: &str| {
        let file = files.iter().find(|(file, _)| file == name);
        file.map_or("", |(_, content)| content.as_str())
    };
    for (page, words) in [
        (
            "etcdctl.1",
            ["endpoint health", "snapshot save", "--write-out"],
        ),
        (
            "etcdutl.1",
            ["snapshot restore", "bbolt page-item", "--timeout"],
        ),
    ] {
        let plain = content(page).replace("\\-", "-");
        assert!(plain.starts_with(".TH etcd"), "{page}");
        for word in words {
            assert!(plain.contains(word), "{page}: {word}");
        }
    }
    for name in ["etcdctl.bash", "_etcdctl", "etcdctl.fish", "_etcdutl"] {
        assert!(content(name).contains("__complete"), "{name}");
    }
}
