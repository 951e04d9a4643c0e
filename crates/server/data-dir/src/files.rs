//! File operations whose errors name the path.

use std::io;
use std::path::Path;

use disk::{DirEntry, Fs, OpenOptions};

use crate::Error;

pub(crate) const DIR_MODE: u32 = 0o700;
/// A file is copied in chunks of this many bytes.
const COPY_CHUNK_BYTES: usize = 1 << 20;

/// Creates a directory and its parents durably, unless it exists.
pub(crate) fn create(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    disk::create_dir_durably(fs, dir, DIR_MODE).map_err(Error::file("mkdir", dir))
}

/// Syncs a directory, if the file system and its permissions allow that.
pub(crate) fn sync(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    disk::sync_dir_if_supported(fs, dir).map_err(Error::file("sync", dir))
}

pub(crate) fn list(fs: &dyn Fs, dir: &Path) -> Result<Vec<DirEntry>, Error> {
    fs.read_dir(dir).map_err(Error::file("open", dir))
}

pub(crate) fn rename(fs: &dyn Fs, from: &Path, to: &Path) -> Result<(), Error> {
    fs.rename(from, to).map_err(Error::file("rename", to))
}

pub(crate) fn remove(fs: &dyn Fs, file: &Path) -> Result<(), Error> {
    fs.remove_file(file).map_err(Error::file("remove", file))
}

/// Removes a directory with its content, if it exists.
pub(crate) fn remove_tree(fs: &dyn Fs, dir: &Path) -> Result<(), Error> {
    fs.remove_dir_all(dir).map_err(Error::file("remove", dir))
}

/// Moves one entry to another directory durably, so that a crash keeps the order of such moves.
pub(crate) fn move_entry(fs: &dyn Fs, name: &str, from: &Path, to: &Path) -> Result<(), Error> {
    rename(fs, &from.join(name), &to.join(name))?;
    sync(fs, to)?;
    sync(fs, from)
}

/// Creates a symbolic link to `target` at `path`, durably.
pub(crate) fn link(fs: &dyn Fs, target: &Path, path: &Path) -> Result<(), Error> {
    let dir = disk::parent(path);
    create(fs, &dir)?;
    std::os::unix::fs::symlink(target, path).map_err(Error::file("symlink", path))?;
    sync(fs, &dir)
}

/// Copies a file to a new one, durably.
pub(crate) fn copy(fs: &dyn Fs, from: &Path, to: &Path) -> Result<(), Error> {
    let open = |path, how| fs.open(path, how).map_err(Error::file("open", path));
    let source = open(from, OpenOptions::read())?;
    let target = open(to, OpenOptions::create())?;
    let length = source.len().map_err(Error::file("stat", from))?;
    let mut chunk = vec![0; COPY_CHUNK_BYTES];
    for offset in (0..length).step_by(COPY_CHUNK_BYTES) {
        chunk.truncate((length - offset).min(COPY_CHUNK_BYTES as u64) as usize);
        source
            .read_exact_at(&mut chunk, offset)
            .map_err(Error::file("read", from))?;
        target
            .write_all_at(&chunk, offset)
            .map_err(Error::file("write", to))?;
    }
    target.sync_all().map_err(Error::file("sync", to))?;
    sync(fs, &disk::parent(to))
}

/// Reads up to `limit` bytes from the start of a file.
pub(crate) fn read(fs: &dyn Fs, path: &Path, limit: u64) -> io::Result<Vec<u8>> {
    let file = fs.open(path, OpenOptions::read())?;
    let mut content = vec![0; file.len()?.min(limit) as usize];
    file.read_exact_at(&mut content, 0)?;
    Ok(content)
}

/// Writes a file in place and syncs it, but not its directory.
pub(crate) fn write(fs: &dyn Fs, path: &Path, content: &[u8]) -> io::Result<()> {
    let file = fs.open(path, OpenOptions::create())?;
    file.set_len(0)?;
    file.write_all_at(content, 0)?;
    file.sync_all()
}
