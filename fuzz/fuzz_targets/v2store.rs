//! Fuzz target for the v2 store: reads the input as its JSON document, and as the log entries that
//! follow it.
#![no_main]

use api::raftpb::Entry;
use libfuzzer_sys::fuzz_target;
use v2store::Store;

fuzz_target!(|input: &[u8]| {
    let mut store = Store::from_document(input).unwrap_or_default();
    for data in input.split(|byte| *byte == 0xff) {
        for r#type in 0..2 {
            let entry = Entry {
                r#type,
                data: data.to_vec().into(),
                ..Entry::default()
            };
            let _ = store.apply(&entry);
        }
    }
    let _ = (store.cluster(), store.keys().count());
    let document = store.to_document();
    let again = Store::from_document(&document).expect("what was written can be read");
    assert_eq!(again.to_document(), document);
});
