//! The blocks of `docs/migrating/kubeadm.md` that replace the static pod manifest of etcd.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::{cache, etcdctl};

/// Runs the `sh` block that contains `command`, with `root` in place of the root directory.
fn run_block(root: &Path, command: &str) {
    let page = fs::read_to_string(cache::workspace().join("docs/migrating/kubeadm.md")).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let mut blocks = blocks.map(|block| block.split("```").next().unwrap());
    let block = blocks.find(|block| block.contains(command)).unwrap();
    let block = block.replace("/etc/", "$ROOT/etc/");
    let block = block.replace("/var/", "$ROOT/var/");
    let mut shell = Command::new("bash");
    shell.env("ROOT", root).current_dir(root).arg("-c");
    shell.arg(format!("umask 022; crictl() {{ :; }}\n{block}"));
    shell.stdin(Stdio::null());
    shell.stdout(Stdio::piped()).stderr(Stdio::piped());
    etcdctl::finish(shell, &[]).ok();
}

fn mode_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Migrates and rolls back copies of the manifest `generated`. kubeadm gives it the mode 600, which
/// audits of a control plane check.
pub fn assert_migration_keeps_the_mode(generated: &str) {
    let original = fs::read_to_string(generated).unwrap();
    for mode in [0o600, 0o640] {
        let root = tempfile::tempdir().unwrap();
        let manifests = root.path().join("etc/kubernetes/manifests");
        let manifest = manifests.join("etcd.yaml");
        let saved = root.path().join("var/backups/etcd.yaml.before-stele");
        fs::create_dir_all(&manifests).unwrap();
        fs::write(&manifest, &original).unwrap();
        fs::set_permissions(&manifest, Permissions::from_mode(mode)).unwrap();
        let run = |command: &str| {
            // An interrupted attempt can leave this file behind.
            let temporary = manifests.join(".etcd.yaml");
            fs::write(&temporary, "").unwrap();
            fs::set_permissions(&temporary, Permissions::from_mode(0o644)).unwrap();
            run_block(root.path(), command);
            assert_eq!(
                [mode_of(&manifest), mode_of(&saved)],
                [mode; 2],
                "{command}"
            );
            fs::read_to_string(&manifest).unwrap()
        };
        let migrated = run("crictl pull");
        assert!(migrated.contains("- --act-as-release=auto"), "{migrated}");
        assert_eq!(run("mv /etc/kubernetes/manifests/.etcd.yaml"), original);
    }
}
