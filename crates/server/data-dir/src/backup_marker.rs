//! The marker file `member/backup-history`: the history of backups that a directory's cluster writes to.

use std::io;

use disk::{Fs, OpenOptions};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::markers::to_json;
use crate::{DataDir, Error, Marker, files};

/// The content of the marker file. The crate `backup`, which depends on this one, defines `H`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMarker<H> {
    /// The inode number of the `member` directory, or 0 after a restore or a forcing. If it does
    /// not match, as in a copy, the history is only the parent of a new one.
    pub directory: u64,
    /// What the member knows about the history.
    #[serde(flatten)]
    pub history: H,
}

impl<H: Serialize> BackupMarker<H> {
    /// Encodes the marker of a directory that must not continue `history`.
    pub(crate) fn detached(history: H) -> Vec<u8> {
        // No file has the inode number 0.
        let directory = 0;
        to_json(&Self { directory, history })
    }
}

impl DataDir {
    /// Reads the marker. Returns `None` if it is missing or unreadable, which starts a new history.
    pub fn backup_marker<H: DeserializeOwned>(&self, fs: &dyn Fs) -> Option<BackupMarker<H>> {
        self.read_json(fs, Marker::BackupHistory).ok()?
    }

    /// Records that this directory continues `history`.
    pub fn write_backup_marker(&self, fs: &dyn Fs, history: impl Serialize) -> Result<(), Error> {
        let directory = fs.id(&self.member).map_or(0, |id| id.inode);
        let content = to_json(&BackupMarker { directory, history });
        self.write(fs, Marker::BackupHistory, &content)
    }

    /// Keeps a new cluster from continuing the backup history of the old one, whose lost writes its
    /// retention would delete. Its first start need not have a backup URL, and may be cut short.
    pub fn end_backup_history(&self, fs: &dyn Fs) -> Result<(), Error> {
        if let Some(old) = self.backup_marker::<Value>(fs) {
            let new = BackupMarker::detached(old.history);
            let is_written = self.write(fs, Marker::BackupHistory, &new).is_ok();
            if is_written || self.overwrite_backup_marker(fs, new).is_ok() {
                return Ok(());
            }
        }
        // An empty file names no history. Emptying it needs no space, even on a copy-on-write file
        // system.
        let path = self.marker(Marker::BackupHistory);
        if fs.exists(&path) && files::write(fs, &path, &[]).is_ok() {
            return Ok(());
        }
        self.remove_marker(fs, Marker::BackupHistory)
    }

    /// Overwrites the marker in place, which most file systems allow on a full disk.
    fn overwrite_backup_marker(&self, fs: &dyn Fs, mut json: Vec<u8>) -> io::Result<()> {
        let file = fs.open(&self.marker(Marker::BackupHistory), OpenOptions::write())?;
        // The old content was just read and parsed, so its length is bounded.
        json.resize(json.len().max(file.len()? as usize), b' ');
        file.write_all_at(&json, 0)?;
        file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ending_a_history_keeps_the_encryption_even_if_no_new_file_can_be_written() {
        for is_blocked in [false, true] {
            let home = tempfile::tempdir().unwrap();
            let fs = &disk::RealFs;
            let dirs = DataDir::new(home.path(), None);
            dirs.prepare(fs).unwrap();
            let history = json!({"is_encrypted": true});
            dirs.write_backup_marker(fs, &history).unwrap();
            let inode = fs.id(&dirs.member).unwrap().inode;
            let path = dirs.marker(Marker::BackupHistory);
            assert_eq!(
                std::fs::read_to_string(&path).unwrap(),
                format!(r#"{{"directory":{inode},"is_encrypted":true}}"#)
            );
            if is_blocked {
                std::fs::create_dir(path.with_extension("tmp")).unwrap();
            }
            dirs.end_backup_history(fs).unwrap();
            let ended = dirs.backup_marker::<Value>(fs).unwrap();
            assert_eq!((ended.directory, ended.history), (0, history));
        }
    }
}
