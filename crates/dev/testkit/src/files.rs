//! Helpers for copying and comparing data directories.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Copies a directory recursively.
///
/// # Panics
/// If a file cannot be copied.
pub fn copy_dir(from: &Path, to: &Path) {
    let copy = || -> io::Result<()> {
        std::fs::create_dir_all(to)?;
        std::fs::set_permissions(to, std::fs::metadata(from)?.permissions())?;
        for entry in std::fs::read_dir(from)? {
            let entry = entry?;
            let target = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                copy_dir(&entry.path(), &target);
            } else {
                copy_sparse(&entry.path(), &target)?;
            }
        }
        Ok(())
    };
    copy().unwrap_or_else(|error| panic!("{} → {}: {error}", from.display(), to.display()));
}

/// Copies a file, with a hole in place of its trailing zeros.
fn copy_sparse(from: &Path, to: &Path) -> io::Result<()> {
    let bytes = std::fs::read(from)?;
    let copy = File::create(to)?;
    copy.set_len(bytes.len() as u64)?;
    copy.write_all_at(without_trailing_zeros(&bytes), 0)?;
    copy.set_permissions(std::fs::metadata(from)?.permissions())
}

/// Removes trailing zeros, such as the preallocated 64 MB of a WAL segment.
pub fn without_trailing_zeros(mut bytes: &[u8]) -> &[u8] {
    // Whole blocks first: an unoptimized loop over single bytes takes seconds per segment.
    for zeros in [&[0; 4096][..], &[0]] {
        while let Some(rest) = bytes.strip_suffix(zeros) {
            bytes = rest;
        }
    }
    bytes
}

/// A fingerprint of a file, used to detect changes to a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileState {
    /// Length in bytes; 0 for a directory.
    pub length: u64,
    /// Permission bits.
    pub mode: u32,
    /// A checksum of the content.
    pub checksum: u64,
}

/// Returns the state of every file and directory under `dir`, by relative path.
///
/// # Panics
/// If one cannot be read.
pub fn state(dir: &Path) -> BTreeMap<PathBuf, FileState> {
    let mut found = BTreeMap::new();
    let mut pending = vec![dir.to_path_buf()];
    while let Some(path) = pending.pop() {
        let meta = std::fs::symlink_metadata(&path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut state = FileState {
            length: 0,
            mode: meta.permissions().mode(),
            checksum: 0,
        };
        if meta.is_dir() {
            let entries = std::fs::read_dir(&path).expect("a readable directory");
            pending.extend(entries.flatten().map(|entry| entry.path()));
        } else {
            let bytes = std::fs::read(&path).expect("a readable file");
            state.length = bytes.len() as u64;
            state.checksum = fnv(without_trailing_zeros(&bytes));
        }
        let name = path
            .strip_prefix(dir)
            .expect("below the directory")
            .to_path_buf();
        found.insert(name, state);
    }
    found
}

/// Returns the differences between two states, one line each.
pub fn changes(
    before: &BTreeMap<PathBuf, FileState>,
    after: &BTreeMap<PathBuf, FileState>,
) -> Vec<String> {
    let mut names: Vec<&PathBuf> = before.keys().chain(after.keys()).collect();
    names.sort();
    names.dedup();
    names
        .into_iter()
        .filter(|name| before.get(*name) != after.get(*name))
        .map(|name| {
            format!(
                "{}: {:?} → {:?}",
                name.display(),
                before.get(name),
                after.get(name)
            )
        })
        .collect()
}

/// Returns the newest WAL segment of a data directory.
///
/// # Panics
/// If there is none.
pub fn last_wal(data_dir: &Path) -> PathBuf {
    newest(&data_dir.join("member/wal"), "wal").expect("a WAL segment")
}

/// Returns the file in `dir` with the given extension whose name sorts last.
pub fn newest(dir: &Path, extension: &str) -> Option<PathBuf> {
    std::fs::read_dir(dir)
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .max()
}

fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
