//! The output of `just package` works when installed: the server starts from the path in its
//! systemd unit, and the tools can reach it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use testkit::interop::{self, Version};
use testkit::ports::Port;
use testkit::{Etcdctl, Server, Skip, cache, need, own, root, skip, third_party, wait};

const BINARIES: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Packages the binaries of this build into `out`. The image gets this machine's libraries, because
/// the binaries were linked against them. `base` is a new directory for those.
fn package(out: &Path, base: &Path) {
    let binaries = [own::etcd(), own::etcdctl(), own::etcdutl()];
    own::manual();
    for binary in &binaries {
        let needed = run("ldd", &[path_str(binary)], out);
        let words = needed.split_whitespace();
        for library in words.filter(|word| word.starts_with('/')) {
            let to = base.join(library.trim_start_matches('/'));
            std::fs::create_dir_all(to.parent().expect("below the root")).expect("a folder");
            std::fs::copy(library, to).expect("the library exists");
        }
    }
    let script = cache::workspace().join("packaging/build.sh");
    let programs = binaries[0].parent().expect("a binary is in a directory");
    let args = [
        &format!("STELE_IMAGE={}", image_name()),
        "bash",
        path_str(&script),
        "--fast",
        "--programs",
        path_str(programs),
        "--base",
        path_str(base),
        "--out",
        path_str(out),
    ];
    run("env", &args, out);
}

/// A name that no image of the user has.
fn image_name() -> String {
    format!("localhost/stele-test-{}", std::process::id())
}

fn image_tags() -> [String; 4] {
    let release = api::RELEASE;
    [
        release.to_owned(),
        format!("v{release}"),
        format!("{release}-0"),
        format!("{release}-stele.{VERSION}"),
    ]
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).expect("the file exists")).expect("valid JSON")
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
    let setting = |prefix| unit.lines().find_map(|line| line.strip_prefix(prefix));
    let data_dir = setting("Environment=ETCD_DATA_DIR=").expect("the unit sets a data directory");
    assert_eq!(setting("RequiresMountsFor="), Some(data_dir));
    // A stop has four timed phases, and a restart must outlast them.
    let seconds = |prefix| -> u32 {
        let value = setting(prefix).expect("the unit sets the timeout");
        value.parse().expect("a number of seconds")
    };
    assert!(4 * seconds("TimeoutStopSec=") < seconds("JobRunningTimeoutSec="));
    for file in [
        "usr/share/man/man8/etcd.8.gz",
        "usr/share/bash-completion/completions/etcd",
        "usr/share/zsh/vendor-completions/_etcd",
        "usr/share/fish/vendor_completions.d/etcd.fish",
    ] {
        assert!(root.join(file).is_file(), "{file}");
    }
}

/// Checks the licenses and the bill of materials in `dir`.
fn check_legal_files(dir: &Path) {
    assert!(dir.join("NOTICE").is_file());
    let licenses = std::fs::read_to_string(dir.join("THIRD-PARTY-LICENSES"));
    let licenses = licenses.expect("the licenses exist");
    let sbom = read_json(&dir.join("sbom.cdx.json"));
    let components = sbom["components"].as_array().expect("a list");
    let names: Vec<&str> = components
        .iter()
        .map(|component| component["name"].as_str().expect("a name"))
        .collect();
    for name in &names {
        assert!(licenses.contains(&format!("{name} ")), "{name}");
    }
    for name in ["raft", "aws-lc-sys", "uplot"] {
        assert!(names.contains(&name), "{name}");
    }
    assert!(!names.contains(&"proptest"), "only tests use it");
}

/// Checks the checksums, and the layout of both archives.
fn check_archives(packages: &Path, root: &Path) {
    let verified = run("sha256sum", &["--check", "SHA256SUMS"], packages);
    let files = std::fs::read_dir(packages).expect("the package directory exists");
    assert_eq!(verified.lines().count() + 1, files.count());

    let machine = std::env::consts::ARCH;
    let arch = machine
        .replace("x86_64", "amd64")
        .replace("aarch64", "arm64");
    let upstream = format!("etcd-v{}-linux-{arch}", api::RELEASE);
    let ours = format!("stele-{VERSION}-{machine}-linux");
    for (name, bin, doc) in [
        (upstream, ".", "."),
        (ours, "usr/bin", "usr/share/doc/stele"),
    ] {
        let archive = packages.join(format!("{name}.tar.gz"));
        run("tar", &["xzf", path_str(&archive)], root);
        let top = root.join(name);
        for binary in BINARIES {
            run(path_str(&top.join(bin).join(binary)), &["--help"], root);
        }
        check_legal_files(&top.join(doc));
    }
}

/// Checks that the chart's archive has the files that the tests of the chart install.
fn check_chart(packages: &Path, root: &Path) {
    let archive = packages.join(format!("stele-{VERSION}.tgz"));
    run("tar", &["xzf", path_str(&archive)], root);
    std::fs::remove_file(root.join("stele/LICENSE")).expect("the license is included");
    let source = cache::workspace().join("packaging/helm");
    run("diff", &["-r", path_str(&source), "."], root);
}

/// Unpacks the image into `root` and checks the result.
fn check_image(archive: &Path, layout: &Path, root: &Path) {
    run("tar", &["xf", path_str(archive)], layout);
    let blob = |descriptor: &Value| {
        let digest = descriptor["digest"].as_str().expect("a digest");
        layout.join("blobs").join(digest.replace(':', "/"))
    };
    let tagged = &read_json(&layout.join("index.json"))["manifests"];
    for (at, tag) in image_tags().iter().enumerate() {
        let name = &tagged[at]["annotations"]["org.opencontainers.image.ref.name"];
        assert_eq!(name.as_str(), Some(tag.as_str()));
        assert_eq!(tagged[at]["digest"], tagged[0]["digest"]);
    }
    let platforms = read_json(&blob(&tagged[0]));
    let manifest = read_json(&blob(&platforms["manifests"][0]));
    let config = &read_json(&blob(&manifest["config"]))["config"];
    assert_eq!(config["Cmd"], json!(["/usr/local/bin/etcd"]));
    assert_eq!(config["Env"], json!(["PATH=/usr/local/bin"]));

    for layer in manifest["layers"].as_array().expect("a list") {
        run("tar", &["xpzf", path_str(&blob(layer))], root);
    }
    for dir in ["tmp", "var/lib/etcd"] {
        let metadata = root.join(dir).metadata().expect("the directory exists");
        assert_eq!(metadata.mode() & 0o7777, 0o1777, "{dir}");
    }
    check_legal_files(&root.join("usr/share/doc/stele"));
    check_binaries(&root.join("usr/local/bin"));
}

/// An image and its container. Both are removed on drop.
struct Container {
    tool: &'static str,
    name: String,
    images: [String; 4],
}

impl Container {
    /// Loads the image with the first container tool that works on this machine.
    fn load(archive: &Path) -> Option<Self> {
        let has_engine = |tool: &&str| {
            let info = Command::new(tool).arg("info").output();
            info.is_ok_and(|output| output.status.success())
        };
        let tool = ["podman", "docker"].into_iter().find(has_engine)?;
        let args = ["load", "--input", path_str(archive)];
        run(tool, &args, &cache::workspace());
        Some(Self {
            tool,
            name: format!("stele-test-{}", std::process::id()),
            images: image_tags().map(|tag| format!("{}:{tag}", image_name())),
        })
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
            .arg(&self.images[0])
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
        let container = std::slice::from_ref(&self.name);
        for (command, names) in [("rm", container), ("rmi", &self.images[..])] {
            let mut remove = Command::new(self.tool);
            // Removal fails if the object was never created.
            let _ = remove.args([command, "--force"]).args(names).output();
        }
    }
}

/// Loads and starts the image, if a container tool is available.
fn check_container(archive: &Path) {
    let Some(container) = Container::load(archive) else {
        println!("no container tool is available: the image was only tested in a plain directory");
        return;
    };
    let client = Port::reserve();
    let peer = Port::reserve();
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
    println!("{} has loaded and started the image", container.tool);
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
        ("INSTALL", documented("### Debian package")),
        ("ROLL_BACK", documented("### Roll back the package")),
    ];
    let variables = variables.map(|(name, value)| format!("{name}={value}"));
    let script = cache::workspace().join("crates/dev/testkit/tests/e2e/tooling/debian.sh");
    let private = ["--mount", "--net", "--pid", "--fork", "--kill-child"];
    let run_script = |args: &[&str]| {
        let mut command = root::env();
        command
            .args(&variables)
            .arg("unshare")
            .args(private)
            .arg("bash")
            .arg(&script)
            .args(args);
        Etcdctl::offline(command.get_program()).run(command.get_args())
    };
    if run_script(&["probe"]).code != 0 {
        return skip::report(&Skip::new("needs root, namespaces, overlayfs, apt and ip"));
    }
    run_script(&[]).ok();
}

#[test]
fn installed_packages_work_outside_the_checkout() {
    if third_party::skip_if_missing(&["python3"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let subdir = |name: &str| {
        let path = dir.path().join(name);
        std::fs::create_dir(&path).unwrap();
        path
    };
    let packages = subdir("packages");
    package(&packages, &subdir("base"));
    check_archives(&packages, &subdir("archives"));
    check_chart(&packages, &subdir("chart"));
    check_debian_package(&packages, &subdir("installed"));
    let image = find_by_suffix(&packages, "-image.tar");
    check_image(&image, &subdir("layout"), &subdir("unpacked"));
    check_container(&image);
    check_replacement(&packages, &dir.path().join("system"));
}

/// Builds the real artifacts of both architectures, and runs clusters from each. That takes two
/// release builds, so this runs only with `STELE_LONG`.
#[test]
fn released_artifacts_run_clusters_in_empty_roots() {
    if std::env::var_os("STELE_LONG").is_none() {
        return;
    }
    need!(skip::require_online());
    let probe = root::env().args(["unshare", "--net", "true"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip::report(&Skip::new("needs root and namespaces"));
    }
    let dir = tempfile::tempdir().unwrap();
    let out = path_str(dir.path());
    let workspace = cache::workspace();
    run("bash", &["packaging/build.sh", "--out", out], &workspace);
    // Root must not be the one to install them.
    for tools in ["containers", "qemu"] {
        run("bash", &["scripts/tool.sh", tools], &workspace);
    }
    let check = ["python3", "-B", "packaging/check.py", out];
    let output = root::env()
        .args(check)
        .current_dir(&workspace)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}
