//! Fuzz body for backup files. The parts of the input are manifests, each followed by the records
//! of its pieces. The body adds the compression, the checksums and the names, which would otherwise
//! reject every mutation.

use std::sync::Arc;

use backup::read::{Leases, Reader};
use backup::store::{Memory, Store as _};
use backup::{Digest, Error, History, Id, Identities, Kind, Manifest, Name, Target, Time};
use disk::{Fs as _, OpenOptions, RealFs};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::files::split;

/// Verifies, searches and restores the backups. Returns whether all of that has succeeded.
pub fn run(input: &[u8]) -> bool {
    let _ = Name::parse(Id(1), &String::from_utf8_lossy(input));
    let store = Memory::default();
    let mut parts = split(input).into_iter();
    let mut previous = None;
    while let Some(name) = upload(&store, &mut parts, previous) {
        if name.kind != Kind::Full {
            previous = Some(name.id);
        }
    }
    let histories = History::list_all(&store).unwrap_or_default();
    let reader = Reader {
        store: Arc::new(store),
        identities: Identities::default(),
    };
    !histories.is_empty() && histories.iter().all(|history| read(&reader, history))
}

/// Stores the next manifest and its pieces.
fn upload<'a>(
    store: &Memory,
    parts: &mut impl Iterator<Item = &'a [u8]>,
    previous: Option<Digest>,
) -> Option<Name> {
    let mut document: Value = serde_json::from_slice(parts.next()?).ok()?;
    *document.get_mut("previous")? = json!(previous);
    let manifest: Manifest = serde_json::from_value(document.clone()).ok()?;
    let history = manifest.history;
    let sequence = manifest.sequence;
    let upload = manifest.upload;
    let group = sequence / 1000;
    let mut bytes = 0;
    for (number, piece) in document["pieces"].as_array_mut()?.iter_mut().enumerate() {
        let raw = parts.next()?;
        let stored = zstd::bulk::compress(raw, 1).unwrap();
        *piece.get_mut("raw_bytes")? = json!(raw.len());
        piece["bytes"] = json!(stored.len());
        piece["sha256"] = json!(go_compat::hex_bytes(&Sha256::digest(&stored)));
        bytes += stored.len() as u64;
        let object = format!("{history}/data/{group:09}/{sequence:012}-{upload}-{number:06}.zst");
        store.put(&object, stored.into()).ok()?;
    }
    let content = document.to_string();
    let name = Name {
        history,
        sequence,
        kind: manifest.kind,
        revision: manifest.end.revision,
        time: manifest.time,
        bytes,
        upload,
        previous: previous.unwrap_or_default(),
        id: Digest::of(&[content.as_bytes()]),
    };
    store.put(&name.object(), content.into()).ok()?;
    Some(name)
}

fn read(reader: &Reader, history: &History) -> bool {
    let line = history.line();
    let verification = reader.verify(history, &|_| Ok(()));
    let search = reader.events(&line, &|_| true, &|_| Ok(()), &mut |_| Ok(()));
    let restore = |target, leases| -> Result<(), Error> {
        let moment = reader.open(&line.plan(target)?, &|_| Ok(()))?;
        let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
        let file = RealFs.open(&path, OpenOptions::create()).unwrap();
        reader.restore(&moment, leases, &file, &|_| Ok(()))?;
        reader.each_live_key(&moment, b"", &|_| Ok(()), drop)
    };
    if let Some(last) = line.names().next_back() {
        let earlier = Time::from_micros(json!(last.time).as_i64().unwrap() - 1);
        let _ = restore(Target::Time(earlier), Leases::Keep);
        let _ = restore(Target::Revision(last.revision - 1), Leases::Keep);
    }
    restore(Target::Latest, Leases::Drop).is_ok()
        && search.is_ok()
        && verification.is_ok_and(|it| it.problems.is_empty())
}
