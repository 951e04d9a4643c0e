//! Tests of what is generated from the tables of flags, commands and metrics.

#![allow(clippy::disallowed_methods)] // Tests read and write files directly.

mod files;
mod released;
