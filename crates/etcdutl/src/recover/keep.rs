//! The shell commands that keep a directory's data before a recovery changes it.
//!
//! They copy or move the contents, never the directory itself, which may be a symbolic link, a
//! mount point or the working directory.

use std::path::{Path, PathBuf};

use go_compat::shell_word;

use crate::check::Survivor;

/// The suffix of the directory that keeps the data from before a recovery.
const KEPT_SUFFIX: &str = ".before-recovery";

/// Returns the first name next to `path` for its old data that is not in use.
pub(super) fn unused_name(path: &Path) -> PathBuf {
    let name = |number: u32| {
        let mut name = path.as_os_str().to_owned();
        name.push(KEPT_SUFFIX);
        if number > 1 {
            name.push(format!(".{number}"));
        }
        PathBuf::from(name)
    };
    let mut names = (1..u32::MAX).map(name);
    names
        .find(|name| name.symlink_metadata().is_err())
        .unwrap_or_default()
}

/// Returns a path as one argument of a command.
pub(super) fn path_word(path: &Path) -> String {
    let path: PathBuf = path.components().collect();
    shell_word(&path.to_string_lossy())
}

/// Returns an unused directory outside a survivor's own.
pub(super) fn place(survivor: &Survivor) -> PathBuf {
    let dir: PathBuf = survivor.dir.components().collect();
    // `.` and `..` have no name to extend.
    match dir.file_name() {
        Some(_) => unused_name(&dir),
        None => unused_name(&dir.canonicalize().unwrap_or(dir)),
    }
}

/// Returns the command that copies a survivor's data to its [`place`].
pub(super) fn copy(survivor: &Survivor) -> Option<String> {
    command(survivor, "cp -aL", &[survivor.dir.join("member")])
}

/// Returns the command that moves a survivor's data to its [`place`], if it has any.
pub(super) fn move_aside(survivor: &Survivor) -> Option<String> {
    // A restore needs an empty directory.
    let entries = std::fs::read_dir(&survivor.dir)
        .into_iter()
        .flatten()
        .flatten();
    let (member, wal_dir) = (survivor.dir.join("member"), survivor.wal_dir.as_ref());
    let stays = |path: &PathBuf| {
        path.ends_with("lost+found")
            || *path != member && wal_dir.is_some_and(|dir| dir.starts_with(path))
    };
    let mut paths: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| !stays(path))
        .collect();
    paths.sort_unstable();
    command(survivor, "mv", &paths)
}

/// If the place exists by the time that the command runs, `mkdir` fails and nothing else happens.
fn command(survivor: &Survivor, verb: &str, paths: &[PathBuf]) -> Option<String> {
    let (member, place) = (survivor.dir.join("member"), place(survivor));
    let (kept, kept_wal) = (path_word(&place), path_word(&place.join("wal")));
    let mut parts = vec![format!("mkdir -m 700 {kept}")];
    if !paths.is_empty() {
        let words: Vec<String> = paths.iter().map(|path| path_word(path)).collect();
        parts.push(format!("{verb} {} {kept}/", words.join(" ")));
    }
    let wal_dir = survivor
        .wal_dir
        .as_ref()
        .filter(|dir| dir.exists() && !dir.starts_with(&member));
    if let Some(dir) = wal_dir {
        let dir = path_word(dir);
        parts.push(format!("mkdir {kept_wal}"));
        parts.push(format!(
            "find {dir}/ -maxdepth 1 -type f -exec {verb} -t {kept_wal} {{}} +"
        ));
    }
    (parts.len() > 1).then(|| parts.join(" && "))
}
