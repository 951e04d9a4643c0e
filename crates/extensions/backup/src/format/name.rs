//! Object names. A manifest's name repeats its main fields, so that a listing alone shows what can
//! be restored.

use serde::{Deserialize, Serialize};

use super::{Digest, Id, Time};

/// Number of consecutive sequence numbers that share a directory.
const SEQUENCES_PER_DIR: u64 = 1000;
/// Sequence numbers have twelve digits.
const MAX_SEQUENCE: u64 = 999_999_999_999;

/// What a manifest describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A full copy that begins a history, or resumes it after a gap.
    Start,
    /// All changes since its predecessor.
    Increment,
    /// A full copy of the state at the end of its predecessor, whose sequence number it shares. It
    /// is no predecessor itself.
    Full,
}

const KIND_NAMES: [(Kind, &str); 3] = [
    (Kind::Start, "start"),
    (Kind::Increment, "increment"),
    (Kind::Full, "full"),
];

/// The name of a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Name {
    /// The history that it belongs to.
    pub history: Id,
    /// Its position in the history, from 1.
    pub sequence: u64,
    /// What it describes.
    pub kind: Kind,
    /// The revision at its end.
    pub revision: i64,
    /// The time at its end.
    pub time: Time,
    /// The total size of its pieces in bytes.
    pub bytes: u64,
    /// The random ID in the names of its pieces.
    pub upload: Id,
    /// The ID of its predecessor, or 0.
    pub previous: Digest,
    /// The hash of its content.
    pub id: Digest,
}

impl Name {
    /// Returns the name of the object in its store.
    pub fn object(&self) -> String {
        let kind = KIND_NAMES.iter().find(|(kind, _)| *kind == self.kind);
        format!(
            "{}-{}-{}-{}-{}-{}-{}-{}.json",
            sequence_prefix(&manifest_dir(self.history), self.sequence),
            kind.map_or("", |(_, word)| word),
            self.revision,
            self.time.as_micros(),
            self.bytes,
            self.upload,
            self.previous,
            self.id
        )
    }

    /// Parses the name of an object of `history`. Returns `None` if it is no manifest's.
    pub fn parse(history: Id, object: &str) -> Option<Self> {
        let fields: Vec<&str> = file_name(object)
            .strip_suffix(".json")?
            .split('-')
            .collect();
        let [_, kind, revision, time, bytes, upload, previous, id] = fields[..] else {
            return None;
        };
        let name = Self {
            history,
            sequence: sequence_of(object)?,
            kind: KIND_NAMES.iter().find(|(_, word)| *word == kind)?.0,
            revision: revision.parse().ok()?,
            time: Time::from_micros(time.parse().ok()?),
            bytes: bytes.parse().ok()?,
            upload: upload.parse().ok()?,
            previous: previous.parse().ok()?,
            id: id.parse().ok()?,
        };
        // Far from overflow, whatever is added to them.
        let is_plausible = name.revision.max(name.time.as_micros()) < i64::MAX / 2;
        (is_plausible && name.object() == object).then_some(name)
    }

    /// Returns the short ID by which operators select the branch that ends here.
    pub fn branch(&self) -> Id {
        Id((self.id.0 >> 64) as u64)
    }
}

/// Returns the directory of a history's manifests.
pub(crate) fn manifest_dir(history: Id) -> String {
    format!("{history}/manifests")
}

/// Returns the directory of a history's pieces.
pub(crate) fn data_dir(history: Id) -> String {
    format!("{history}/data")
}

/// Returns the common start of the names in `dir` that have this sequence number. Names sort by it.
pub(crate) fn sequence_prefix(dir: &str, sequence: u64) -> String {
    format!("{}/{sequence:012}", group_dir(dir, group_of(sequence)))
}

/// Returns the number of the group that holds the objects with this sequence number.
pub(crate) fn group_of(sequence: u64) -> u64 {
    sequence / SEQUENCES_PER_DIR
}

/// Returns the directory of a group in `dir`.
pub(crate) fn group_dir(dir: &str, group: u64) -> String {
    format!("{dir}/{group:09}")
}

/// Returns the sequence number with which the name of a file begins.
fn sequence_of(object: &str) -> Option<u64> {
    let (number, _) = file_name(object).split_once('-')?;
    number.parse().ok().filter(|number| *number <= MAX_SEQUENCE)
}

/// Returns the sequence number of a manifest or a piece of `history`, or of a temporary file of
/// either. Returns `None` for a foreign object.
pub(crate) fn own_sequence(history: Id, object: &str) -> Option<u64> {
    let object = object.strip_suffix(".tmp").unwrap_or(object);
    let is_own = Name::parse(history, object).is_some() || parse_piece(history, object).is_some();
    sequence_of(object).filter(|_| is_own)
}

/// Returns the upload that a piece of `history` belongs to, or `None` for any other object.
pub(crate) fn parse_piece(history: Id, object: &str) -> Option<Id> {
    let start = sequence_prefix(&data_dir(history), sequence_of(object)?);
    let rest = object.strip_prefix(&start)?.strip_prefix('-')?;
    let rest = rest.strip_suffix(".age").unwrap_or(rest);
    let (upload, number) = rest.strip_suffix(".zst")?.split_once('-')?;
    upload.parse().ok().filter(|_| is_number(number, 6))
}

/// Returns the number of a group of manifests or pieces, or `None` for any other directory.
pub(crate) fn parse_group(dir: &str) -> Option<u64> {
    let name = file_name(dir);
    name.parse().ok().filter(|_| is_number(name, 9))
}

/// Returns whether an object may be a manifest of any format. Hidden files such as `._NAME`, which
/// macOS adds to copies, are not.
pub(crate) fn may_be_manifest(object: &str) -> bool {
    object.strip_suffix(".json").is_some() && !file_name(object).starts_with('.')
}

fn is_number(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn file_name(object: &str) -> &str {
    object.rsplit('/').next().unwrap_or(object)
}
