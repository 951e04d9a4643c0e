//! `dump snap`: prints Raft snapshot files.

use std::io::Write;
use std::path::{Path, PathBuf};

use data_dir::DataDir;
use disk::Fs;
use go_compat::Hex;

use crate::Error;
use crate::files;

/// Resolves an argument to `.snap` files: the file itself, or all of a data directory, oldest
/// first.
pub fn resolve_files(fs: &dyn Fs, argument: &Path) -> Result<Vec<PathBuf>, Error> {
    files::must_exist(argument)?;
    if !argument.is_dir() {
        return Ok(vec![argument.to_path_buf()]);
    }
    let dir = DataDir::new(argument, None).snap;
    let entries = fs.read_dir(&dir).map_err(Error::file("open", &dir))?;
    let names = entries.into_iter().map(|entry| entry.name);
    let is_snapshot = |name: &String| Path::new(name).extension().is_some_and(|e| e == "snap");
    Ok(names
        .filter(is_snapshot)
        .map(|name| dir.join(name))
        .collect())
}

/// Prints the metadata and membership in a `.snap` file.
pub fn show(fs: &dyn Fs, path: &Path, out: &mut dyn Write) -> Result<(), Error> {
    let snapshot = wal::snap::read(fs, path)?;
    let at = &snapshot.metadata;
    let conf_state = membership::conf_state_json(&at.conf_state);
    writeln!(
        out,
        "{}: term={} index={} confstate={}",
        path.display(),
        at.term,
        at.index,
        cli::text(&conf_state)
    )?;
    let store = v2store::Store::from_document(&snapshot.data)?;
    let content = store.cluster()?;
    for member in &content.members {
        writeln!(out, "member={}", member.to_json())?;
    }
    for id in &content.removed {
        writeln!(out, "removed={}", Hex(*id))?;
    }
    if let Some(version) = content.version {
        writeln!(out, "version={version}")?;
    }
    if store.has_custom_content() {
        writeln!(out, "holds keys of the v2 API")?;
    }
    Ok(())
}
