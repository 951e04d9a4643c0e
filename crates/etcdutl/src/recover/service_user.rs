//! The user of the members' services. What root creates with the printed commands must belong to
//! that user, or the services cannot open it afterwards.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use data_dir::DataDir;
use go_compat::shell_word;

use super::words::path_word;

/// Returns the command with which root creates `dir` for the user of the member in `model`, unless
/// that is root too. A member that root starts gives its files the owner of its data directory.
pub(super) fn create_for(model: &DataDir, dir: &Path) -> Option<String> {
    let snap = std::path::absolute(&model.snap).ok()?;
    let found = snap.ancestors().find_map(|dir| dir.metadata().ok())?;
    if found.uid() == 0 || !rustix::process::geteuid().is_root() {
        return None;
    }
    let user = name_in("/etc/passwd", found.uid());
    let group = name_in("/etc/group", found.gid());
    Some(format!(
        "install -d -m 700 -o {user} -g {group} {}",
        path_word(dir)
    ))
}

/// Returns the name of a user or group, or else its ID. The command runs on another host, where a
/// package may have chosen another ID for the same name.
fn name_in(file: &str, id: u32) -> String {
    let id = id.to_string();
    let records = std::fs::read_to_string(file).unwrap_or_default();
    let record = records
        .lines()
        .find(|line| line.split(':').nth(2) == Some(&id));
    shell_word(
        record
            .and_then(|line| line.split(':').next())
            .unwrap_or(&id),
    )
}
