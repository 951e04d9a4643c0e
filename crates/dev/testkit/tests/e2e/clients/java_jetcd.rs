//! Java client compatibility: runs the jetcd scenario in `interop/java` against Stele.
//!
//! Without Java and Maven, these tests are skipped even with `CI=true`, because they cannot install
//! them. `just clients` requires them.

use std::path::Path;
use std::process::Command;

use testkit::third_party::{self, Fixture};
use testkit::{Server, Skip, cache, need, own};

/// In short runs, the JVM's optimizing compiler costs more CPU than it saves.
const NO_OPTIMIZING_JIT: &str = "-XX:TieredStopAtLevel=1";

/// Compiles the scenario into `target` if it has changed, and returns the command that runs it.
fn scenario() -> Result<Command, Skip> {
    let home = cache::dir("java-jetcd");
    let lock = std::fs::File::create(home.join(".lock")).expect("a writable target directory");
    lock.lock().expect("a lock file can be locked");
    let source = cache::workspace().join("interop/java");
    let read = |file: &str| std::fs::read(source.join(file)).expect("a file of the repository");
    let main_file = "src/main/java/Scenario.java";
    let stamp = home.join(".stamp");
    let classpath = home.join("target/classpath");
    let wanted = [read("pom.xml"), read(main_file)].concat();
    if !std::fs::read(&stamp).is_ok_and(|made| made == wanted) {
        let folder = home.join(main_file);
        std::fs::create_dir_all(folder.parent().unwrap_or(Path::new("")))
            .expect("a writable target directory");
        for file in ["pom.xml", main_file] {
            std::fs::write(home.join(file), read(file)).expect("a writable target directory");
        }
        let mut maven = Command::new("mvn");
        if std::env::var_os("MAVEN_OPTS").is_none() {
            maven.env("MAVEN_OPTS", NO_OPTIMIZING_JIT);
        }
        maven
            .args(["--quiet", "--batch-mode", "--no-transfer-progress"])
            .args(["compile", "dependency:build-classpath"])
            .arg(format!("-Dmdep.outputFile={}", classpath.display()));
        third_party::prepare(maven.current_dir(&home))?;
        std::fs::write(stamp, wanted).expect("a writable target directory");
    }
    let packages = std::fs::read_to_string(classpath).expect("Maven has written it");
    let classes = home.join("target/classes");
    let mut command = Command::new("java");
    command
        .arg(NO_OPTIMIZING_JIT)
        .arg("-cp")
        .arg(format!("{}:{}", classes.display(), packages.trim()))
        .arg("Scenario");
    Ok(command)
}

const PARTS: [&str; 8] = [
    "keys",
    "transactions",
    "leases",
    "watches",
    "locks",
    "elections",
    "maintenance",
    "auth",
];

fn run(setting: fn(testkit::Builder) -> Fixture) {
    if third_party::skip_if_missing(&["java", "mvn"]) {
        return;
    }
    let command = need!(scenario());
    setting(Server::builder(own::etcd())).run(command, &PARTS);
}

#[test]
fn jetcd_passes_scenario() {
    run(Fixture::plaintext);
}

#[test]
fn jetcd_passes_scenario_over_tls() {
    run(Fixture::mutual_tls);
}
