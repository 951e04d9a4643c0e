//! Folders that are assembled in memory, and appear on disk whole or not at all.

use std::path::{Path, PathBuf};

use disk::{Fs as _, OpenOptions, RealFs};
use go_compat::hex_bytes;

use super::{random, refuse};
use crate::{Error, Interrupt};

const PUBLIC: u32 = 0o644;
const PRIVATE: u32 = 0o600;
const FOLDER: u32 = 0o700;

/// The content of a folder.
#[derive(Default)]
pub struct Files(Vec<(String, Entry)>);

enum Entry {
    File { text: String, mode: u32 },
    Folder(Files),
}

impl Files {
    pub fn public(&mut self, name: impl Into<String>, text: &str) {
        self.file(name.into(), text, PUBLIC);
    }

    /// Adds a file that only its owner can read.
    pub fn private(&mut self, name: impl Into<String>, text: &str) {
        self.file(name.into(), text, PRIVATE);
    }

    fn file(&mut self, name: String, text: &str, mode: u32) {
        let text = text.to_owned();
        self.0.push((name, Entry::File { text, mode }));
    }

    pub fn folder(&mut self, name: &str, files: Self) {
        self.0.push((name.to_owned(), Entry::Folder(files)));
    }

    /// Creates the folder `target`. It may replace an empty directory, and nothing else.
    pub fn create(&self, target: &Path, interrupt: &Interrupt) -> Result<(), Error> {
        check_vacant(target)?;
        let parent = disk::parent(target);
        disk::create_dir_durably(&RealFs, &parent, FOLDER)
            .map_err(Error::file("mkdir", &parent))?;
        let staged = staging_path(target)?;
        let created = self.write(&staged).and_then(|()| {
            interrupt.check()?;
            publish(&staged, target)
        });
        if created.is_err() {
            // The first error is the one to report.
            let _ = RealFs.remove_dir_all(&staged);
        }
        created
    }

    fn write(&self, folder: &Path) -> Result<(), Error> {
        let created = RealFs.create_dir_all(folder, FOLDER);
        created.map_err(Error::file("mkdir", folder))?;
        for (name, entry) in &self.0 {
            match entry {
                Entry::File { text, mode } => write_file(&folder.join(name), text, *mode)?,
                Entry::Folder(files) => files.write(&folder.join(name))?,
            }
        }
        sync_folder(folder)
    }
}

/// Fails unless `path` is missing, or is an empty directory that can be replaced.
fn check_vacant(path: &Path) -> Result<(), Error> {
    let Ok(metadata) = path.symlink_metadata() else {
        return Ok(());
    };
    // A shell that is in the directory would not see its replacement.
    if RealFs.id(path).ok() == RealFs.id(Path::new(".")).ok() {
        return refuse("the folder must be a new one, and not the current directory");
    }
    if metadata.is_dir() && RealFs.read_dir(path).is_ok_and(|it| it.is_empty()) {
        return Ok(());
    }
    refuse(format!(
        "{} exists already, and is never overwritten",
        path.display()
    ))
}

/// Replaces public files, each in one step. None is replaced until all new ones are written.
pub fn replace(files: &[(PathBuf, String)], interrupt: &Interrupt) -> Result<(), Error> {
    let staged = files.iter().map(|(path, _)| staging_path(path));
    let staged = staged.collect::<Result<Vec<_>, _>>()?;
    let attempt = || {
        for ((path, text), staged) in files.iter().zip(&staged) {
            write_file(staged, text, PUBLIC)?;
            // Whoever reads the old file must be able to read the new one, whatever the umask is.
            let old = path.metadata().map_err(Error::file("stat", path))?;
            let changed = std::fs::set_permissions(staged, old.permissions());
            changed.map_err(Error::file("chmod", staged))?;
        }
        interrupt.check()?;
        let mut pairs = files.iter().zip(&staged);
        pairs.try_for_each(|((path, _), staged)| publish(staged, path))
    };
    attempt().inspect_err(|_| {
        for path in &staged {
            // The first error is the one to report.
            let _ = RealFs.remove_file(path);
        }
    })
}

pub fn read(path: &Path) -> Result<String, Error> {
    std::fs::read_to_string(path).map_err(Error::file("open", path))
}

/// Returns the sorted names in a directory, without the hidden ones. A missing directory has none.
pub fn list(directory: &Path) -> Result<Vec<String>, Error> {
    if !directory.exists() {
        return Ok(Vec::new());
    }
    let entries = RealFs.read_dir(directory);
    let entries = entries.map_err(Error::file("open", directory))?;
    let mut names: Vec<String> = entries.into_iter().map(|entry| entry.name).collect();
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

/// Returns an unused, hidden path beside `target`.
fn staging_path(target: &Path) -> Result<PathBuf, Error> {
    let name = format!(".etcdutl-{}.tmp", hex_bytes(&random::<8>()?));
    Ok(disk::parent(target).join(name))
}

fn write_file(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    let options = OpenOptions {
        create_new: true,
        mode,
        ..OpenOptions::write()
    };
    let written = RealFs.open(path, options).and_then(|file| {
        file.write_all_at(text.as_bytes(), 0)?;
        file.sync_all()
    });
    written.map_err(Error::file("write", path))
}

fn publish(staged: &Path, target: &Path) -> Result<(), Error> {
    let renamed = RealFs.rename(staged, target);
    renamed.map_err(Error::file("rename", target))?;
    sync_folder(&disk::parent(target))
}

fn sync_folder(folder: &Path) -> Result<(), Error> {
    disk::sync_dir_if_supported(&RealFs, folder).map_err(Error::file("sync", folder))
}
