//! Fuzz target for `.snap` files: reads the input both as a whole file and as the content of a
//! valid envelope.
#![no_main]

use disk::{Fs, OpenOptions, RealFs};
use libfuzzer_sys::fuzz_target;
use prost::Message;

fuzz_target!(|input: &[u8]| {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("0000000000000001-0000000000000001.snap");
    let sealed = api::snappb::Snapshot {
        crc: crc32c::crc32c(input),
        data: input.to_vec().into(),
    };
    for content in [input, &sealed.encode_to_vec()] {
        let options = OpenOptions {
            truncate: true,
            ..OpenOptions::create()
        };
        let file = RealFs.open(&path, options).unwrap();
        file.write_all_at(content, 0).unwrap();
        if let Ok(snapshot) = wal::snap::read(&RealFs, &path) {
            let again = api::raftpb::Snapshot::decode(snapshot.encode_to_vec().as_slice());
            assert_eq!(again.unwrap(), snapshot);
        }
    }
});
