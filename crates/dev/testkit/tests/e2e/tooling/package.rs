//! The output of `just package` works when installed: the server starts from the path in its
//! systemd unit, and the tools can reach it.

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Etcdctl, Server, Skip, cache, need, own, skip, wait};

/// Packages the binaries of this build into `out`.
fn package(out: &Path) {
    let binaries = own::etcd();
    own::etcdctl();
    own::etcdutl();
    own::manual();
    let script = cache::workspace().join("packaging/build.sh");
    let binaries = binaries.parent().expect("a binary has a parent directory");
    let args = [
        &script,
        Path::new("--programs"),
        binaries,
        Path::new("--out"),
        out,
    ];
    run("bash", &args.map(path_str), out);
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("a plain path")
}

fn run(binary: &str, args: &[&str], dir: &Path) -> String {
    let output = Command::new(binary).args(args).current_dir(dir).output();
    let output = output.unwrap_or_else(|error| panic!("{binary}: {error}"));
    assert!(output.status.success(), "{binary} {args:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn find_by_suffix(dir: &Path, suffix: &str) -> PathBuf {
    let files = std::fs::read_dir(dir).expect("the package directory exists");
    let mut files = files.map(|file| file.expect("a file").path());
    files
        .find(|path| path_str(path).ends_with(suffix))
        .unwrap_or_else(|| panic!("no {suffix}"))
}

/// Starts the server in `bin`, runs the tools from the same directory against it, and takes a
/// snapshot.
fn check_binaries(bin: &Path) {
    let server = Server::fresh(bin.join("etcd"));
    let endpoints = format!("--endpoints={}", server.endpoint());
    let etcdctl = bin.join("etcdctl");
    let ctl = |args: &[&str]| {
        run(
            path_str(&etcdctl),
            &[&[&*endpoints], args].concat(),
            server.home(),
        )
    };
    assert_eq!(ctl(&["put", "a", "1"]), "OK\n");
    assert_eq!(ctl(&["get", "a"]), "a\n1\n");
    ctl(&["snapshot", "save", "copy.db"]);
    let status = run(
        path_str(&bin.join("etcdutl")),
        &["-w", "json", "snapshot", "status", "copy.db"],
        server.home(),
    );
    assert!(status.contains("\"revision\":2,"), "{status}");
}

/// Checks the Debian package. It is an archive of archives, so this needs no `dpkg`.
fn check_debian_package(packages: &Path, root: &Path) {
    run(
        "ar",
        &["x", path_str(&find_by_suffix(packages, ".deb"))],
        packages,
    );
    run(
        "tar",
        &["xzf", path_str(&packages.join("data.tar.gz"))],
        root,
    );
    check_binaries(&root.join("usr/bin"));
    let unit = std::fs::read_to_string(root.join("usr/lib/systemd/system/etcd.service"));
    let unit = unit.expect("the unit file exists");
    let start = unit
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart=/"));
    let binary = start.and_then(|line| line.split(' ').next());
    assert_eq!(binary, Some("usr/bin/etcd"));
    for file in [
        "usr/share/man/man8/etcd.8.gz",
        "usr/share/bash-completion/completions/etcd",
        "usr/share/zsh/vendor-completions/_etcd",
        "usr/share/fish/vendor_completions.d/etcd.fish",
    ] {
        assert!(root.join(file).is_file(), "{file}");
    }
}

/// Emulates the Containerfile in a plain directory and checks the result.
fn image(image: &Path, root: &Path) {
    let file =
        std::fs::read_to_string(image.join("Containerfile")).expect("the Containerfile exists");
    let mut command = None;
    for line in file.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match &words[..] {
            ["COPY", from @ .., to] => {
                let to = root.join(to.trim_start_matches('/'));
                std::fs::create_dir_all(to.parent().expect("below the root")).expect("a folder");
                for name in from {
                    // With several sources, the target is a directory.
                    let target = if from.len() > 1 {
                        to.join(name)
                    } else {
                        to.clone()
                    };
                    std::fs::create_dir_all(target.parent().expect("below the root"))
                        .expect("a folder");
                    std::fs::copy(image.join(name), target).expect("the file exists");
                }
            }
            ["CMD", binary] => command = Some(binary.trim_matches(['[', ']', '"', '/'])),
            _ => {}
        }
    }
    assert_eq!(command, Some("usr/local/bin/etcd"));
    check_binaries(&root.join("usr/local/bin"));
}

/// An image and its container. Both are removed on drop.
struct Container {
    tool: &'static str,
    name: String,
}

impl Container {
    /// Builds the image with the first container tool that works on this machine.
    fn build(image: &Path) -> Option<Self> {
        let has_engine = |tool: &&str| {
            let info = Command::new(tool).arg("info").output();
            info.is_ok_and(|output| output.status.success())
        };
        let tool = ["podman", "docker"].into_iter().find(has_engine)?;
        let name = format!("stele-test-{}", std::process::id());
        run(tool, &["build", "--tag", &name, "."], image);
        Some(Self { tool, name })
    }

    /// Adds a layer with shared libraries, because test binaries are not static like those of
    /// `just package`.
    fn add_libraries(&self, image: &Path, layer: &Path) {
        std::fs::create_dir(layer).expect("a new folder");
        for binary in ["etcd", "etcdctl", "etcdutl"] {
            let ldd = Command::new("ldd").arg(image.join(binary)).output();
            let needed = ldd.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
            let needed = needed.unwrap_or_default();
            for library in needed
                .split_whitespace()
                .filter(|word| word.starts_with('/'))
            {
                let to = layer.join(library.trim_start_matches('/'));
                std::fs::create_dir_all(to.parent().expect("below the root")).expect("a folder");
                std::fs::copy(library, to).expect("the library exists");
            }
        }
        let file = layer.with_extension("Containerfile");
        let contents = format!("FROM {}\nCOPY . /\n", self.name);
        std::fs::write(&file, contents).expect("a file");
        run(
            self.tool,
            &["build", "--tag", &self.name, "--file", path_str(&file), "."],
            layer,
        );
    }

    /// Starts the server in the background. Returns the tool's stderr if it cannot start containers
    /// on this machine.
    fn start(&self, client: &str, peer: &str) -> Result<(), String> {
        let output = Command::new(self.tool)
            // Limits that every machine can grant.
            .args([
                "run",
                "--detach",
                "--network=host",
                "--ulimit=nofile=1000:1000",
            ])
            .args(["--ulimit=nproc=1000:1000", "--name", &self.name])
            .args(["--env", &format!("ETCD_LISTEN_CLIENT_URLS={client}")])
            .args(["--env", &format!("ETCD_ADVERTISE_CLIENT_URLS={client}")])
            .args(["--env", &format!("ETCD_LISTEN_PEER_URLS={peer}")])
            .args(["--env", &format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={peer}")])
            .args(["--env", &format!("ETCD_INITIAL_CLUSTER=default={peer}")])
            .arg(&self.name)
            .output()
            .expect("the container tool runs");
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        match output.status.code() {
            // These exit codes come from the container tool, not from the server.
            Some(125 | 126) => Err(stderr),
            code => {
                assert_eq!(code, Some(0), "{stderr}");
                Ok(())
            }
        }
    }

    /// Returns whether a command succeeds in the container.
    fn succeeds(&self, command: &[&str]) -> bool {
        let mut exec = Command::new(self.tool);
        let output = exec.args(["exec", &self.name]).args(command).output();
        output.is_ok_and(|output| output.status.success())
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        for command in [&["rm", "--force"][..], &["rmi", "--force"]] {
            let mut remove = Command::new(self.tool);
            // Removal fails if the object was never created.
            let _ = remove.args(command).arg(&self.name).output();
        }
    }
}

/// Builds and starts the image, if a container tool is available.
fn check_container(image: &Path, layer: &Path) {
    let Some(container) = Container::build(image) else {
        println!("no container tool is available: the image was only tested in a plain directory");
        return;
    };
    container.add_libraries(image, layer);
    let (client, peer) = (Port::reserve(), Port::reserve());
    let [client, peer] = [&client, &peer].map(|port| format!("http://127.0.0.1:{}", port.number()));
    if let Err(stderr) = container.start(&client, &peer) {
        println!("{} cannot start containers here: {stderr}", container.tool);
        return;
    }
    let endpoints = format!("--endpoints={client}");
    let put = || container.succeeds(&["etcdctl", &endpoints, "put", "a", "1"]);
    wait::until(wait::TIMEOUT, || put().then_some(())).expect("the container serves");
    assert!(container.succeeds(&["etcdctl", &endpoints, "snapshot", "save", "copy.db"]));
    assert!(container.succeeds(&["etcdutl", "snapshot", "status", "copy.db"]));
    println!("{} has built and started the image", container.tool);
}

/// Returns the first `sh` block after a heading of the installation page.
fn documented(heading: &str) -> String {
    let page = std::fs::read_to_string(cache::workspace().join("docs/operating/install.md"));
    let page = page.expect("the page exists");
    let (_, section) = page.split_once(heading).expect("the heading exists");
    let (_, block) = section.split_once("```sh\n").expect("a block follows");
    block.split("```").next().unwrap_or_default().to_owned()
}

/// Replaces a package of etcd 3.4 with `apt` and `dpkg`, purges it, and rolls back. `debian.sh` has
/// the scenario.
fn check_replacement(packages: &Path, scratch: &Path) {
    let old = need!(interop::etcd(Version::V34));
    std::fs::create_dir(scratch).expect("a new folder");
    let ports = [Port::reserve(), Port::reserve()];
    let [client, peer] = [0, 1].map(|at| format!("http://127.0.0.1:{}", ports[at].number()));
    let variables = [
        (
            "PACKAGE",
            path_str(&find_by_suffix(packages, ".deb")).into(),
        ),
        ("OLD_ETCD", path_str(&old).into()),
        (
            "OLD_ETCDCTL",
            path_str(&old.with_file_name("etcdctl")).into(),
        ),
        ("SCRATCH", path_str(scratch).into()),
        ("CLIENT_URL", client),
        ("PEER_URL", peer),
        ("INSTALL", documented("### Debian package")),
        ("ROLL_BACK", documented("### Roll back the package")),
    ];
    let mut unshare = Etcdctl::offline("unshare");
    unshare.env = variables.map(|(name, value)| (name.into(), value)).into();
    let script = cache::workspace().join("crates/dev/testkit/tests/e2e/tooling/debian.sh");
    let private = ["--mount", "--pid", "--fork", "--kill-child", "bash"];
    let is_possible = |probe: std::process::Output| probe.status.success();
    let mut probe = unshare.command([&private[..], &[path_str(&script), "probe"]].concat());
    if !probe.output().is_ok_and(is_possible) {
        return skip::report(&Skip::new("needs root, namespaces, overlayfs and apt"));
    }
    unshare.ok(&[&private[..], &[path_str(&script)]].concat());
}

#[test]
fn installed_packages_work_outside_the_checkout() {
    let dir = tempfile::tempdir().unwrap();
    let [packages, installed, unpacked] =
        ["packages", "installed", "unpacked"].map(|name| dir.path().join(name));
    for subdir in [&packages, &installed, &unpacked] {
        std::fs::create_dir(subdir).unwrap();
    }
    package(&packages);
    check_debian_package(&packages, &installed);
    check_replacement(&packages, &dir.path().join("system"));
    image(&packages.join("image"), &unpacked);
    check_container(&packages.join("image"), &dir.path().join("libraries"));
}
