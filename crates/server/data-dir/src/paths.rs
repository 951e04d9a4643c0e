//! Path helpers that give every spelling of a directory the same result.

use std::path::{Component, Path, PathBuf};

/// Maximum number of links in a chain, as in Linux.
const MAX_LINKS: usize = 40;

/// Removes `.`, repeated and trailing slashes, and each `name/..` where `name` is no link. The
/// result can be created, renamed and extended by a suffix.
pub(crate) fn normalize(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir && clean.file_name().is_some() && !clean.is_symlink() {
            clean = disk::parent(&clean);
        } else {
            clean.push(component);
        }
    }
    clean
}

/// Returns an absolute path without links, for comparisons. The path need not exist.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => drop(resolved.pop()),
            name => resolved.push(name),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

/// Returns where the link `path` leads, even if nothing is there. Any other path is returned as is.
pub(crate) fn follow_links(path: &Path) -> PathBuf {
    let target = |link: &PathBuf| Some(disk::parent(link).join(link.read_link().ok()?));
    let chain = std::iter::successors(Some(path.to_owned()), target);
    chain.take(MAX_LINKS).last().unwrap_or_default()
}

/// Spells `path` with `dir` as its prefix, if it lies in `dir` or is reached through it.
pub(crate) fn spell_below(dir: &Path, path: &Path) -> Option<PathBuf> {
    let real_dir = resolve(dir);
    let rest = path.ancestors().find_map(|ancestor| {
        let inside = resolve(ancestor).strip_prefix(&real_dir).ok()?.to_owned();
        Some(inside.join(path.strip_prefix(ancestor).ok()?))
    })?;
    let leaves_dir = rest.components().any(|part| part == Component::ParentDir);
    (!leaves_dir).then(|| normalize(&dir.join(rest)))
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    PathBuf::from(name)
}

/// Returns `path`, with `separator` and a number from 2 appended if that is needed to make it free.
pub(crate) fn first_free(path: &Path, separator: char, is_free: impl Fn(&Path) -> bool) -> PathBuf {
    let mut candidate = path.to_owned();
    let mut number = 1;
    while !is_free(&candidate) {
        number += 1;
        candidate = with_suffix(path, &format!("{separator}{number}"));
    }
    candidate
}

/// Returns `path` with `suffix`, and with a number after it if that name is in use.
pub fn unused_name(path: &Path, suffix: &str) -> PathBuf {
    first_free(&with_suffix(path, suffix), '.', is_unused)
}

pub(crate) fn is_unused(path: &Path) -> bool {
    path.symlink_metadata().is_err()
}
