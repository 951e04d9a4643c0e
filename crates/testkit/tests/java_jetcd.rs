//! A client of another language: jetcd of Java runs `interop/java` against our server.
//!
//! A machine without Java and Maven skips this even where nothing else may be skipped (`CI=true`): they are nothing a
//! test could bring along. `just clients` insists on them.

#![allow(clippy::disallowed_methods)]

use std::path::Path;
use std::process::Command;

use testkit::foreign::{self, Setting};
use testkit::{Server, Skip, cache, need, own};

/// Compiles the scenario below `target`, when it has changed.
fn scenario() -> Result<Command, Skip> {
    let home = cache::dir("java-jetcd");
    let lock = std::fs::File::create(home.join(".lock")).expect("a writable target directory");
    lock.lock().expect("a lock file can be locked");
    let source = cache::workspace().join("interop/java");
    let read = |file: &str| std::fs::read(source.join(file)).expect("a file of the repository");
    let program = "src/main/java/Scenario.java";
    let (stamp, classpath) = (home.join(".stamp"), home.join("target/classpath"));
    let wanted = [read("pom.xml"), read(program)].concat();
    if !std::fs::read(&stamp).is_ok_and(|made| made == wanted) {
        let folder = home.join(program);
        std::fs::create_dir_all(folder.parent().unwrap_or(Path::new("")))
            .expect("a writable target directory");
        for file in ["pom.xml", program] {
            std::fs::write(home.join(file), read(file)).expect("a writable target directory");
        }
        let mut maven = Command::new("mvn");
        maven
            .args(["--quiet", "--batch-mode", "--no-transfer-progress"])
            .args(["compile", "dependency:build-classpath"])
            .arg(format!("-Dmdep.outputFile={}", classpath.display()));
        foreign::prepare(maven.current_dir(&home))?;
        std::fs::write(stamp, wanted).expect("a writable target directory");
    }
    let packages = std::fs::read_to_string(classpath).expect("Maven has written it");
    let classes = home.join("target/classes");
    let mut command = Command::new("java");
    command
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

fn run(setting: fn(testkit::Builder) -> Setting) {
    if foreign::lacks(&["java", "mvn"]) {
        return;
    }
    let command = need!(scenario());
    setting(Server::builder(own::etcd())).play(command, &PARTS);
}

#[test]
fn jetcd_does_its_work() {
    run(Setting::open);
}

#[test]
fn jetcd_does_its_work_over_tls() {
    run(Setting::encrypted);
}
