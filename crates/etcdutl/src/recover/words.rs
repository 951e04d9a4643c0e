//! Paths as words of the printed commands.

use std::path::{Path, PathBuf};

use data_dir::DataDir;
use go_compat::shell_word;

/// Returns a path as one argument of a command.
pub(crate) fn path_word(path: &Path) -> String {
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
