//! Compiles our `.proto` files without `protoc`.

// Build output can be regenerated, so it needs no crash-safe file operations.
#![allow(clippy::disallowed_methods)]

use std::error::Error;
use std::path::Path;
use std::{env, fs};

use prost::Message;
use prost_types::FileDescriptorSet;

const FILES: &[&str] = &[
    "mvcc.proto",
    "authdata.proto",
    "membership.proto",
    "header.proto",
    "kv.proto",
    "watch.proto",
    "lease.proto",
    "leasedata.proto",
    "cluster.proto",
    "maintenance.proto",
    "auth.proto",
    "raft_internal.proto",
    "lock.proto",
    "inspect.proto",
    "election.proto",
    "health.proto",
    "backup.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut files = protox::compile(FILES, ["proto"])?;
    let descriptors = Path::new(&env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(descriptors, without_comments(&files).encode_to_vec())?;
    for message in files
        .file
        .iter_mut()
        .flat_map(|file| &mut file.message_type)
    {
        for field in &mut message.field {
            readable_name(field);
        }
    }
    tonic_prost_build::configure()
        .bytes(".")
        .extern_path(".mvccpb.KeyValue", "crate::RawKv")
        .build_server(false)
        .build_transport(false)
        .compile_fds(files)?;
    Ok(())
}

/// Returns the descriptors without source locations and comments.
fn without_comments(files: &FileDescriptorSet) -> FileDescriptorSet {
    let mut files = files.clone();
    for file in &mut files.file {
        file.source_code_info = None;
    }
    files
}

/// Renames fields such as `peerURLs`, which would become `peer_ur_ls` in Rust. The wire format uses
/// only field numbers, and the JSON name is unchanged.
fn readable_name(field: &mut prost_types::FieldDescriptorProto) {
    let better = match field.name() {
        "peerURLs" => "peer_urls",
        "clientURLs" => "client_urls",
        _ => return,
    };
    field.name = Some(better.to_owned());
}
