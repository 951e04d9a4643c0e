//! `scripts/demo.sh` shows what it announces, and leaves neither a process nor a file behind.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tempfile::TempDir;
use testkit::{cache, own, wait, web};

/// Where the script has to find the binaries.
#[derive(Clone, Copy)]
enum Binaries {
    InCheckout,
    OnPath,
}

/// A run of the script in its own process group. It ends by itself if the test process dies,
/// because its standard input then closes.
struct Demo {
    script: Child,
    root: TempDir,
}

impl Demo {
    fn start(binaries: Binaries) -> Self {
        let root = TempDir::with_prefix("stele-demo-test-").unwrap();
        let [path, target, temporary] = ["bin", "target", "tmp"].map(|name| root.path().join(name));
        let directory = match binaries {
            Binaries::InCheckout => target.join("release"),
            Binaries::OnPath => path.clone(),
        };
        fs::create_dir_all(&directory).unwrap();
        fs::create_dir(&temporary).unwrap();
        symlink(own::etcd(), directory.join("etcd")).unwrap();
        symlink(own::etcdctl(), directory.join("etcdctl")).unwrap();
        symlink(own::etcdutl(), directory.join("etcdutl")).unwrap();
        let output = File::create(root.path().join("output")).unwrap();
        // A test run in the background inherits an ignored SIGINT, which a shell cannot trap.
        let script = Command::new("env")
            .arg("--default-signal=INT")
            .arg(cache::workspace().join("scripts/demo.sh"))
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", path.display()))
            .env("CARGO_TARGET_DIR", target)
            .env("TMPDIR", temporary)
            // Settings of a real cluster. Either one fails the demo unless it drops them.
            .env("ETCD_NAME", "production")
            .env("ETCDCTL_CACERT", root.path().join("missing.crt"))
            .stdin(Stdio::piped())
            .stdout(output.try_clone().unwrap())
            .stderr(output)
            .process_group(0)
            .spawn()
            .unwrap();
        Self { script, root }
    }

    fn output(&self) -> String {
        fs::read_to_string(self.root.path().join("output")).unwrap()
    }

    #[track_caller]
    fn wait_for(&self, text: &str) {
        let found = wait::until(wait::TIMEOUT, || self.output().contains(text).then_some(()));
        assert!(found.is_some(), "no {text:?} in\n{}", self.output());
    }

    #[track_caller]
    fn assert_clean_exit(&mut self, code: i32) {
        let status = wait::until(wait::TIMEOUT, || self.script.try_wait().unwrap());
        let output = self.output();
        assert_eq!(status.and_then(|s| s.code()), Some(code), "{output}");
        let group = Pid::from_child(&self.script);
        assert!(test_kill_process_group(group).is_err(), "a process is left");
        let files = fs::read_dir(self.root.path().join("tmp")).unwrap();
        assert_eq!(files.count(), 0, "files are left");
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        // Until the script is reaped, its ID names the process group that it leads.
        if let Ok(None) = self.script.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.script), Signal::KILL);
            let _ = self.script.wait();
        }
    }
}

#[test]
fn the_demo_survives_a_crash_and_brings_keys_back() {
    let mut demo = Demo::start(Binaries::InCheckout);
    demo.wait_for("== Write two keys");
    demo.wait_for("$ etcdctl put after-the-crash yes\nOK\nGap in writes: ");
    demo.wait_for("DELETED   \"app/color\"\nDELETED   \"app/size\"\n");
    demo.wait_for("$ etcdctl get --prefix app/\napp/color\nblue\napp/size\nlarge\n");
    demo.wait_for("Press Enter");

    let output = demo.output();
    let (_, address) = output.split_once("Console: http://").unwrap();
    let (address, _) = address.split_once("/console/\n").unwrap();
    let page = web::try_send(address, "GET", "/console/", &[]).unwrap();
    assert!(page.text().contains("<html"), "{}", page.text());

    let stdin = demo.script.stdin.as_mut().unwrap();
    stdin.write_all(b"\n").unwrap();
    demo.assert_clean_exit(0);
}

#[test]
fn the_demo_cleans_up_after_ctrl_c() {
    let mut demo = Demo::start(Binaries::OnPath);
    demo.wait_for("== Write two keys");
    demo.wait_for("Press Enter");
    kill_process_group(Pid::from_child(&demo.script), Signal::INT).unwrap();
    demo.assert_clean_exit(130);
}

#[test]
fn the_demo_explains_its_usage() {
    let mut script = Command::new(cache::workspace().join("scripts/demo.sh"));
    let output = script.arg("--help").output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{output:?}"
    );
    assert!(text.contains("\n  scripts/demo.sh [DIR]"), "{text}");
    assert!(text.ends_with("also after Ctrl-C.\n"), "{text}");
}
