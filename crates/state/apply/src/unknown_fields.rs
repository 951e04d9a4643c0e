//! Entries with unknown fields that `prost` cannot skip.
//!
//! etcd copies the unknown fields of a request into the log, before any permission check. They may
//! be groups of any depth, and since 3.7 also known field numbers with the wrong wire type. Stopping
//! on them would let any client of an etcd member stop every Stele member.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{WireType, encode_varint};
use prost_types::field_descriptor_proto::Type;
use prost_types::{FieldDescriptorProto as Field, FileDescriptorSet};

/// Size of the padded varint that is reserved for a message's length before that is known.
const LENGTH_BYTES: usize = 5;

/// The fields of each message, by its qualified name.
static MESSAGES: LazyLock<BTreeMap<String, Vec<Field>>> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(api::DESCRIPTORS).expect("the descriptors are generated");
    let mut messages = BTreeMap::new();
    for file in &files.file {
        for message in &file.message_type {
            let name = format!(".{}.{}", file.package(), message.name());
            messages.insert(name, message.field.clone());
        }
    }
    messages
});

/// Re-encodes an entry without its unknown fields. Returns `None` if it is malformed.
pub(crate) fn strip(mut rest: &[u8]) -> Option<Bytes> {
    let mut fields = MESSAGES.get(".etcdserverpb.InternalRaftRequest")?;
    // The input chooses the depth, so the enclosing messages are not kept on the call stack.
    let mut parents = Vec::new();
    let mut out = Vec::new();
    loop {
        while !rest.is_empty() {
            let key = varint(&mut rest)?;
            let mut value = take_value(key, &mut rest)?;
            let Some(field) = fields.iter().find(|field| key_of(field) == key) else {
                continue;
            };
            encode_varint(key, &mut out);
            if field.r#type() == Type::Message {
                varint(&mut value)?;
                parents.push((fields, rest, out.len()));
                out.extend([0; LENGTH_BYTES]);
                fields = MESSAGES.get(field.type_name())?;
                rest = value;
            } else {
                out.extend_from_slice(value);
            }
        }
        let Some((outer_fields, outer_rest, start)) = parents.pop() else {
            return Some(out.into());
        };
        fields = outer_fields;
        rest = outer_rest;
        fill_length(&mut out[start..]);
    }
}

/// Returns a field's number and wire type as they are encoded. Entries have neither fixed-width nor
/// packed fields.
fn key_of(field: &Field) -> u64 {
    let wire = match field.r#type() {
        Type::Message | Type::Bytes | Type::String => WireType::LengthDelimited,
        _ => WireType::Varint,
    };
    (u64::from(field.number().unsigned_abs()) << 3) | wire as u64
}

/// Writes the length of a message into the bytes that are reserved at its start.
fn fill_length(delimited: &mut [u8]) {
    let (reserved, message) = delimited.split_at_mut(LENGTH_BYTES);
    for (position, byte) in reserved.iter_mut().enumerate() {
        *byte = (message.len() >> (7 * position)) as u8 | 0x80;
    }
    reserved[LENGTH_BYTES - 1] &= 0x7f;
}

/// Takes the encoded value that follows `key`. Like etcd up to 3.6, it ignores the field numbers in
/// a group.
fn take_value<'a>(mut key: u64, rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let start = *rest;
    let mut open_groups = 0_usize;
    loop {
        match WireType::try_from(key & 7).ok()? {
            WireType::Varint => _ = varint(rest)?,
            WireType::ThirtyTwoBit => *rest = rest.get(4..)?,
            WireType::SixtyFourBit => *rest = rest.get(8..)?,
            WireType::LengthDelimited => {
                let length = usize::try_from(varint(rest)?).ok()?;
                *rest = rest.get(length..)?;
            }
            WireType::StartGroup => open_groups += 1,
            WireType::EndGroup => open_groups = open_groups.checked_sub(1)?,
        }
        if open_groups == 0 {
            return Some(&start[..start.len() - rest.len()]);
        }
        key = varint(rest)?;
    }
}

/// Takes a varint. Unlike `prost`, etcd up to 3.6 ignores the bits beyond the 64th.
fn varint(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *rest.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
