//! Fuzz target for the WAL: reads, repairs and appends to an arbitrary log.
//!
//! The first byte selects the number of segments, and whether the remaining bytes are used raw or
//! as records (type, length, data) that get valid frames and checksums.
#![no_main]

use std::path::Path;
use std::sync::Arc;

use api::raftpb::{Entry, HardState};
use disk::{Fs, OpenOptions, RealFs};
use libfuzzer_sys::fuzz_target;
use wal::{Options, Wal, WalSnapshot};

fuzz_target!(|input: &[u8]| {
    let Some((first, rest)) = input.split_first() else {
        return;
    };
    let dir = tempfile::tempdir().unwrap();
    let segments = usize::from(first / 2 % 3) + 1;
    let mut crc = 0;
    for (number, part) in rest.chunks(rest.len() / segments + 1).enumerate() {
        let content = if first % 2 == 0 {
            part.to_vec()
        } else {
            framed(part, &mut crc)
        };
        // Later segments can start at any index.
        let index = number * usize::from(first / 8);
        put(
            &dir.path().join(format!("{number:x}-{index:x}.wal")),
            &content,
        );
    }
    use_log(dir.path());
});

fn put(path: &Path, content: &[u8]) {
    let file = RealFs.open(path, OpenOptions::create()).unwrap();
    file.write_all_at(content, 0).unwrap();
}

/// Wraps arbitrary record data in valid frames.
fn framed(mut input: &[u8], crc: &mut u32) -> Vec<u8> {
    let mut out = Vec::new();
    frame(&mut out, 4, *crc, None);
    while let [kind, length, rest @ ..] = input {
        let (data, next) = rest.split_at(usize::from(*length).min(rest.len()));
        input = next;
        *crc = crc32c::crc32c_append(*crc, data);
        frame(&mut out, kind % 7, *crc, Some(data));
    }
    out
}

fn frame(out: &mut Vec<u8>, kind: u8, crc: u32, data: Option<&[u8]>) {
    let mut record = vec![0x08, kind, 0x10];
    prost::encoding::encode_varint(u64::from(crc), &mut record);
    if let Some(data) = data {
        record.push(0x1a);
        prost::encoding::encode_varint(data.len() as u64, &mut record);
        record.extend(data);
    }
    let padding = (8 - record.len() % 8) % 8;
    let mut word = (record.len() as u64).to_le_bytes();
    if padding > 0 {
        word[7] = 0x80 | padding as u8;
    }
    out.extend(word);
    out.extend(record);
    out.resize(out.len() + padding, 0);
}

fn use_log(dir: &Path) {
    let mut starts = wal::valid_snapshots(&RealFs, dir).unwrap_or_default();
    starts.truncate(3);
    starts.push(WalSnapshot::default());
    let options = Options {
        segment_size: 4096,
        no_sync: true,
        ..Options::for_tools()
    };
    for start in starts {
        let _ = wal::verify(&RealFs, dir, &start);
        let read = wal::read_only(&RealFs, dir, &start);
        let Ok((mut wal, recovered)) = Wal::open(Arc::new(RealFs), dir, &start, options.clone())
        else {
            continue;
        };
        if let Ok(read) = read {
            assert_eq!(read.entries, recovered.entries);
        }
        let next = Entry {
            term: 9,
            index: wal.last_index().saturating_add(1),
            ..Entry::default()
        };
        let state = HardState {
            term: 9,
            vote: 1,
            commit: wal.last_index(),
        };
        wal.save(Some(&state), &[next]).unwrap();
        wal.close().unwrap();
    }
}
