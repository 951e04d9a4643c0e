//! The shell commands that keep a directory's data before a recovery changes it.
//!
//! They copy or move the contents, never the directory itself, which may be a symbolic link, a
//! mount point or the working directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use data_dir::{Kept, unused_name};
use go_compat::shell_word;

use crate::check::Survivor;

/// The data directory, inside the real one, in which a new `member` directory is built.
const STAGING_DIR: &str = "recovering";

/// Returns a path as one argument of a command.
pub(super) fn path_word(path: &Path) -> String {
    let path: PathBuf = path.components().collect();
    let text = path.to_string_lossy();
    if text.starts_with('-') {
        return shell_word(&format!("./{text}"));
    }
    shell_word(&text)
}

/// Returns an unused directory outside a survivor's own.
pub(super) fn place(survivor: &Survivor) -> PathBuf {
    let dir = survivor.dirs().root;
    // `.` and `..` have no name to extend.
    match dir.file_name() {
        Some(_) => Kept::BeforeRecovery.name_for(&dir),
        None => Kept::BeforeRecovery.name_for(&dir.canonicalize().unwrap_or(dir)),
    }
}

/// Returns the command that copies a survivor's data to its [`place`].
pub(super) fn copy(survivor: &Survivor) -> Option<String> {
    command(survivor, "cp -aL", &[survivor.dirs().member])
}

/// Returns the command that moves a survivor's data to its [`place`], if it has any. Everything
/// else stays where it is: backups, keys and certificates are often kept in a data directory.
pub(super) fn move_aside(survivor: &Survivor) -> Option<String> {
    let member = Some(survivor.dirs().member);
    let member = member.filter(|path| path.symlink_metadata().is_ok());
    command(survivor, "mv", member.as_slice())
}

/// Returns where `path` is after [`move_aside`], if that moves it.
pub(super) fn moved(survivor: &Survivor, path: &Path) -> Option<PathBuf> {
    let member = survivor.dirs().member.canonicalize().ok()?;
    let path = path.canonicalize().ok()?;
    let rest = path.strip_prefix(member).ok()?;
    Some(survivor.dirs().moved_to(&place(survivor)).member.join(rest))
}

/// An empty directory inside a survivor's own, for a restore that cannot write to that directly.
pub(super) struct Staging {
    /// The directories to restore into.
    pub place: Survivor,
    /// The command that creates it.
    pub create: String,
    /// The command that moves the result into the survivor's directory.
    pub finish: String,
}

impl Staging {
    /// Returns `None` if the directory is empty after [`move_aside`], and gives restored files the
    /// right owner.
    pub fn new(survivor: &Survivor) -> Option<Self> {
        let (dir, wal_dir) = (&survivor.dir, survivor.wal_dir.as_ref());
        let member = survivor.dirs().member;
        let is_foreign = |path: PathBuf| {
            path != member && !path.ends_with("lost+found") && Some(&path) != wal_dir
        };
        let mut entries = std::fs::read_dir(dir).ok()?.flatten();
        let owner = |path: &Path| path.metadata().ok().map(|file| (file.uid(), file.gid()));
        let (uid, gid) = owner(&member).or_else(|| owner(dir))?;
        let needs_chown = uid != 0 && rustix::process::geteuid().is_root();
        let loses_owner = needs_chown && owner(dir) != Some((uid, gid));
        if !loses_owner && !entries.any(|entry| is_foreign(entry.path())) {
            return None;
        }
        let staging = unused_name(&dir.join(STAGING_DIR), "");
        let word = path_word(&staging);
        let chown = needs_chown.then(|| format!(" && chown {uid}:{gid} {word}"));
        Some(Self {
            create: format!("mkdir -m 700 {word}{}", chown.unwrap_or_default()),
            finish: format!("mv {word}/member {}/ && rmdir {word}", path_word(dir)),
            place: Survivor {
                wal_dir: wal_dir.map(|_| survivor.dirs().moved_to(&staging).wal),
                dir: staging,
                ..Survivor::default()
            },
        })
    }
}

/// If the place exists by the time that the command runs, `mkdir` fails and nothing else happens.
fn command(survivor: &Survivor, verb: &str, paths: &[PathBuf]) -> Option<String> {
    let (member, place) = (survivor.dirs().member, place(survivor));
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
