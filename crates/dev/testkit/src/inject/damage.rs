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
    let mut count = 0;
    for at in memchr::memmem::find_iter(&bytes, from) {
        let written = file.write_all_at(to.as_bytes(), at as u64);
        written.expect("the database can be written");
        count += 1;
    }
    count
}
