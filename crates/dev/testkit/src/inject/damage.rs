//! Corruption injection into the database of a running or stopped server.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Replaces every occurrence of `from` with `to` in the database file, and returns the number of
/// replacements. Data pages have no checksums, so the file still opens normally.
///
/// # Panics
/// If the file cannot be read or written, or the lengths differ.
pub fn replace(data_dir: &Path, from: &str, to: &str) -> usize {
    assert_eq!(
        from.len(),
        to.len(),
        "the replacement must have the same length"
    );
    let path = data_dir.join("member/snap/db");
    let bytes = std::fs::read(&path).expect("the database can be read");
    let file = File::options().write(true).open(&path);
    let file = file.expect("the database can be written");
    let (from, to) = (from.as_bytes(), to.as_bytes());
    let mut count = 0;
    let mut at = 0;
    while at + from.len() <= bytes.len() {
        if &bytes[at..at + from.len()] == from {
            let written = file.write_all_at(to, at as u64);
            written.expect("the database can be written");
            count += 1;
            at += from.len();
        } else {
            at += 1;
        }
    }
    count
}
