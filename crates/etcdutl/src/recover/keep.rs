//! The shell commands that keep a directory's data before a recovery changes it.
//!
//! They copy or move the contents, never the directory itself, which may be a symbolic link, a
//! mount point or the working directory.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use data_dir::{DataDir, Kept, unused_name};
use go_compat::shell_word;

use crate::check::Inspection;

/// The data directory, inside the real one, in which a new `member` directory is built.
const STAGING_DIR: &str = "recovering";
/// The arguments with which `find` lists the data in one directory.
const ENTRIES: &str = "-mindepth 1 -maxdepth 1 ! -name 'removed-*' ! -name lost+found";

/// Returns a path as one argument of a command.
pub(super) fn path_word(path: &Path) -> String {
    let path: PathBuf = path.components().collect();
    let text = path.to_string_lossy();
    if text.starts_with('-') {
        return shell_word(&format!("./{text}"));
    }
    shell_word(&text)
}

/// Returns ` --wal-dir PATH`, unless the WAL is in its default place.
pub(super) fn wal_flag(dirs: &DataDir) -> String {
    if dirs.wal == DataDir::new(&dirs.root, None).wal {
        return String::new();
    }
    format!(" --wal-dir {}", path_word(&dirs.wal))
}

/// Returns an unused data directory outside `live`.
pub(super) fn place(live: &DataDir) -> DataDir {
    // `.` and `..` have no name to extend.
    let resolved = (live.root.canonicalize().ok()).filter(|_| live.root.file_name().is_none());
    let root = resolved.as_ref().unwrap_or(&live.root);
    DataDir::new(&Kept::BeforeRecovery.name_for(root), None)
}

/// Returns the command that copies a survivor's data to its [`place`].
pub(super) fn copy(home: &Inspection) -> Option<String> {
    command(home, "cp -aL")
}

/// Returns the command that moves the data with which a survivor's member would start to its
/// [`place`], if there is any. Everything else stays where it is: backups, keys and certificates
/// are often kept in a data directory.
pub(super) fn move_aside(home: &Inspection) -> Option<String> {
    let mut commands = vec![command(home, "mv")?];
    if let Some(db) = home.live.linked_db().filter(|db| db.exists()) {
        let kept = path_word(&Kept::BeforeRecovery.name_for(&db));
        let link = path_word(&place(&home.live).db());
        commands.push(format!(
            "mv {} {kept} && ln -sf {kept} {link}",
            path_word(&db)
        ));
    }
    Some(commands.join(" && "))
}

/// Returns the command that moves a new database to where the old one was linked, if it was.
pub(super) fn relink_database(home: &Inspection) -> Option<String> {
    let target = path_word(&home.live.linked_db()?);
    let db = path_word(&home.live.db());
    Some(format!("mv {db} {target} && ln -s {target} {db}"))
}

/// Returns the command that replaces a member's data with a copy of what it has set aside.
pub(super) fn put_back(home: &Inspection) -> String {
    let copy = |from: &Path, to: &Path, stays: bool| {
        let files = if stays { "/*" } else { "" };
        format!("cp -a {}{files} {}", path_word(from), path_word(to))
    };
    let old = &home.dirs;
    let live = &home.live;
    let mut commands = Vec::from_iter(command(home, "mv"));
    commands.push(copy(&old.member, &live.member, member_stays(home)));
    let wal = live
        .has_separate_wal()
        .then(|| copy(&old.wal, &live.wal, live.wal.exists()));
    commands.extend(wal);
    commands.join(" && ")
}

/// Returns whether only the contents of `member` may move, because it is or holds a link or a mount
/// point. Data is set aside inside `member` for the same reason.
fn member_stays(home: &Inspection) -> bool {
    let live = &home.live;
    home.dirs.member.parent() == Some(&live.member)
        || live.attached_dirs().contains(&live.member.as_path())
        || !staying_parts(home).is_empty()
}

/// Returns the names of the links and mount points in `member`. Data that was set aside has taken
/// its own links along, and [`put_back`] copies those.
fn staying_parts(home: &Inspection) -> Vec<&Path> {
    let live = &home.live;
    let parts = live.attached_dirs().into_iter();
    let parts = parts.filter(|dir| !home.is_set_aside() && dir.parent() == Some(&live.member));
    parts
        .filter_map(|dir| dir.file_name().map(Path::new))
        .collect()
}

/// Returns where `path` is after [`move_aside`], if that moves it.
pub(super) fn moved(live: &DataDir, path: &Path) -> Option<PathBuf> {
    let member = live.member.canonicalize().ok()?;
    let path = path.canonicalize().ok()?;
    Some(place(live).member.join(path.strip_prefix(member).ok()?))
}

/// Returns the command that runs the `restore` for some directory so that the result ends up in
/// `home`. It uses a staging directory, unless `home` is empty after [`move_aside`] and gives
/// restored files the right owner.
pub(super) fn restore_into(home: &Inspection, restore: impl Fn(&DataDir) -> String) -> String {
    let live = &home.live;
    let is_foreign =
        |path: PathBuf| path != live.member && path != live.wal && !path.ends_with("lost+found");
    let mut entries = std::fs::read_dir(&live.root)
        .into_iter()
        .flatten()
        .flatten();
    let owner = |path: &Path| path.metadata().ok().map(|file| (file.uid(), file.gid()));
    let user = owner(&live.member).or_else(|| owner(&live.root));
    let user = user.filter(|(uid, _)| *uid != 0 && rustix::process::geteuid().is_root());
    let loses_owner = user.is_some() && owner(&live.root) != user;
    if !loses_owner && !entries.any(|entry| is_foreign(entry.path())) {
        return restore(live);
    }
    let staging = live.moved_to(&unused_name(&live.root.join(STAGING_DIR), ""));
    let from = path_word(&staging.root);
    let to = path_word(&live.root);
    let mut parts = vec![format!("mkdir -m 700 {from}")];
    parts.extend(user.map(|(uid, gid)| format!("chown {uid}:{gid} {from}")));
    parts.push(restore(&staging));
    if member_stays(home) {
        let names = staying_parts(home).into_iter();
        let dirs = names.map(|name| (staging.member.join(name), live.member.join(name)));
        for (new, old) in dirs.chain([(staging.member.clone(), live.member.clone())]) {
            let new = path_word(&new);
            let old = path_word(&old);
            parts.push(format!(
                "find {new}/ {ENTRIES} -exec mv -t {old}/ {{}} + && rmdir {new}"
            ));
        }
    } else {
        parts.push(format!("mv {from}/member {to}/"));
    }
    parts.push(format!("rmdir {from}"));
    parts.join(" && ")
}

/// If the place exists by the time that the command runs, `mkdir` fails and nothing else happens.
fn command(home: &Inspection, verb: &str) -> Option<String> {
    let live = &home.live;
    let kept = place(&home.live);
    let contents = |from: &Path, test: &str, to: &Path| {
        let from = path_word(from);
        let to = path_word(to);
        format!("mkdir {to} && find {from}/ {test} -exec {verb} -t {to} {{}} +")
    };
    let member = path_word(&live.member);
    let root = path_word(&kept.root);
    let mut parts = vec![format!("mkdir -m 700 {root}")];
    if member_stays(home) {
        let names = staying_parts(home);
        let mut test = vec![ENTRIES.to_owned()];
        test.extend(names.iter().map(|it| format!("! -name {}", path_word(it))));
        parts.push(contents(&live.member, &test.join(" "), &kept.member));
        for name in names {
            let from = live.member.join(name);
            let to = kept.member.join(name);
            parts.push(contents(&from, ENTRIES, &to));
        }
    } else if live.member.symlink_metadata().is_ok() {
        parts.push(format!("{verb} {member} {root}/"));
    }
    if live.has_separate_wal() && live.wal.exists() {
        parts.push(contents(
            &live.wal,
            "-maxdepth 1 -type f",
            &kept.root.join("wal"),
        ));
    }
    (parts.len() > 1).then(|| parts.join(" && "))
}
