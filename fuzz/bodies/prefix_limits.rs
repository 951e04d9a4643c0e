//! Fuzz body for `--prefix-limits-file`.

/// Returns whether the file is valid.
pub fn run(input: &[u8]) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, input).unwrap();
    prefix_limits::LimitsFile::read(file.path().to_str().unwrap()).is_ok()
}
