//! Helpers for the bodies that turn one input into several files.
#![allow(dead_code)] // Each target uses only some of them.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// Unlike a length prefix, a separator stays valid when a mutation resizes a part.
const SEPARATOR: &[u8] = b"\n--\n";

/// Splits the input into at least one part.
pub fn split(mut input: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while let Some(at) = input
        .windows(SEPARATOR.len())
        .position(|it| it == SEPARATOR)
    {
        parts.push(&input[..at]);
        input = &input[at + SEPARATOR.len()..];
    }
    parts.push(input);
    parts
}

/// Returns a PEM block.
pub fn pem(label: &str, der: &[u8]) -> String {
    let content = BASE64_STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{content}\n-----END {label}-----\n")
}

/// Writes a file, and returns its path.
pub fn write(dir: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = dir.join(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}
