//! Finds the commit of the source: in `STELE_COMMIT`, a published package, an archive or a checkout.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// The workspace, relative to this crate. A repository further up belongs to another project.
const ROOT: &str = "../../..";

fn main() {
    println!("cargo:rerun-if-env-changed=STELE_COMMIT");
    let commit = env::var("STELE_COMMIT").ok();
    let commit = commit
        .filter(|commit| !commit.is_empty())
        .or_else(from_package)
        .or_else(|| as_hash(&fs::read_to_string("archived-commit").ok()?))
        .or_else(from_checkout);
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo:rustc-env=BUILD_INFO_COMMIT={commit}");
}

fn as_hash(text: &str) -> Option<String> {
    let text = text.trim();
    (text.len() >= 40 && text.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| text.to_owned())
}

/// Reads the record that `cargo package` adds.
fn from_package() -> Option<String> {
    let record = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    record.split('"').find_map(as_hash)
}

fn from_checkout() -> Option<String> {
    let dot_git = Path::new(ROOT).join(".git");
    if !dot_git.exists() {
        return None;
    }
    // A commit or a checkout changes at least one of these.
    for name in ["HEAD", "logs/HEAD", "refs/heads"] {
        let path = git(&["rev-parse", "--git-path", name]).map(PathBuf::from);
        let path = path.map_or_else(|| dot_git.join(name), |path| Path::new(ROOT).join(path));
        if path.exists() {
            println!("cargo:rerun-if-changed={}", path.display());
        }
    }
    git(&["rev-parse", "HEAD"]).or_else(|| read_head(&dot_git))
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .current_dir(ROOT)
        .args(arguments)
        .output();
    let output = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// Resolves `HEAD` without Git, which `cargo install --git` does not need, and which rejects the
/// checkout of another user.
fn read_head(dot_git: &Path) -> Option<String> {
    let head = fs::read_to_string(dot_git.join("HEAD")).ok()?;
    let Some(branch) = head.trim().strip_prefix("ref: ") else {
        return as_hash(&head);
    };
    as_hash(&fs::read_to_string(dot_git.join(branch)).ok()?)
}
