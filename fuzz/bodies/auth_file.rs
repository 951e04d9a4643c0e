//! Fuzz body for auth files.

use std::fs;

use auth_file::{Accounts, AuthFile};

/// Returns whether the file is valid. Its export must then describe the same accounts.
pub fn run(input: &[u8]) -> bool {
    // A `password-file` outside the directory could be a device that blocks.
    let names_file = input.windows(4).any(|word| word == b"file");
    if names_file && input.iter().any(|byte| b"/\\!".contains(byte)) {
        return false;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("auth.yaml");
    fs::write(dir.path().join("password"), "example\n").unwrap();
    fs::write(&path, input).unwrap();
    let Ok(file) = AuthFile::read(&path) else {
        return false;
    };
    let _ = file.require_root();
    let _ = file.plan(&Accounts::default());
    let export = file.accounts.to_string();
    fs::write(&path, &export).unwrap();
    assert_eq!(AuthFile::read(&path).unwrap().accounts.to_string(), export);
    true
}
