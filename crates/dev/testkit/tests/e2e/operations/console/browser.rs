//! The pages in Chromium, which `tests/browser.js` of the crate `console` drives.

use std::process::{Command, Stdio};

use testkit::{Cluster, Skip, cache, etcdctl, need, own, third_party};

use super::FLAGS;

/// Installs Playwright into `target` once, and returns the command that runs the script `name`.
/// Each script has its own copy, because their tests run at the same time.
pub(super) fn browser_script(name: &str) -> Result<Command, Skip> {
    if let Some(missing) = ["chromium", "node", "npm"]
        .iter()
        .find(|name| !third_party::is_installed(name))
    {
        return Err(Skip::new(format!(
            "the console's browser test needs {missing}"
        )));
    }
    let home = cache::dir(&format!("console-{name}"));
    let source = cache::workspace().join("crates/extensions/console");
    let copy = |from: &str, to: &str| std::fs::copy(source.join(from), home.join(to)).unwrap();
    if std::fs::read(home.join(".stamp")).ok()
        != std::fs::read(source.join("package-lock.json")).ok()
    {
        copy("package.json", "package.json");
        copy("package-lock.json", "package-lock.json");
        let install = [
            "ci",
            "--omit=dev",
            "--no-audit",
            "--no-fund",
            "--ignore-scripts",
        ];
        third_party::prepare(Command::new("npm").args(install).current_dir(&home))?;
        copy("package-lock.json", ".stamp");
    }
    // Node resolves packages relative to the script.
    copy(&format!("tests/{name}.js"), "browser.js");
    let mut command = Command::new("node");
    command
        .arg(home.join("browser.js"))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(command)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_page_works_in_chromium() {
    let mut script = need!(browser_script("browser"));
    let backups = tempfile::tempdir().unwrap();
    let backup_url = format!("--backup-url=file://{}", backups.path().display());
    let args = [
        &FLAGS[..],
        &[
            "--election-timeout=3000",
            // On a busy machine, slow syncs would be a finding.
            "--unsafe-no-fsync",
            "--backup-interval=1s",
            &backup_url,
            crate::backups::PLAINTEXT,
        ],
    ]
    .concat();
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &args);
    let leader = cluster.leader().await;
    let read_only = (leader + 1) % 3;
    let killed = (leader + 2) % 3;
    cluster.servers[read_only].stop();
    cluster.servers[read_only].remove_arg("--enable-console-edit");
    cluster.servers[read_only].restart().unwrap();
    script.arg(own::etcdctl());
    script.args([leader, read_only].map(|member| cluster.servers[member].url()));
    script
        .args([killed, read_only].map(|member| cluster.servers[member].pid().unwrap().to_string()));
    let output = etcdctl::finish(script, &[]);
    assert_eq!(output.code, 0, "{}{}", output.out(), output.err());
}
