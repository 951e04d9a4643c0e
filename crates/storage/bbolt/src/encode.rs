//! Encoding of in-memory nodes as page images.

use crate::error::{Error, corrupt};
use crate::format::{ELEMENT_LEN, FLAG_LEAF, Header, PAGE_HEADER_LEN};
use crate::nodes::{BranchEntry, Child, LeafEntry};
use crate::space::Space;

/// Encodes an inline bucket's page into `out`, which must have exactly the required length.
pub(crate) fn inline(
    space: &Space<'_>,
    entries: &[LeafEntry],
    out: &mut [u8],
) -> Result<(), Error> {
    let header = Header {
        id: 0,
        flags: FLAG_LEAF,
        count: entries.len() as u16,
        overflow: 0,
    };
    leaf(space, entries, header, out)
}

fn too_small() -> Error {
    corrupt(0, "page image longer than planned")
}

/// Encodes a leaf into `out`, which spans the page and its overflow. Unused bytes are zeroed.
pub(crate) fn leaf(
    space: &Space<'_>,
    entries: &[LeafEntry],
    header: Header,
    out: &mut [u8],
) -> Result<(), Error> {
    header.encode(out);
    let data_at = PAGE_HEADER_LEN + entries.len() * ELEMENT_LEN;
    if data_at > out.len() {
        return Err(too_small());
    }
    let (table, mut data) = out.split_at_mut(data_at);
    let mut pos = entries.len() * ELEMENT_LEN;
    for (entry, element) in entries
        .iter()
        .zip(table[PAGE_HEADER_LEN..].as_chunks_mut::<ELEMENT_LEN>().0)
    {
        let len = entry.key_len as usize + entry.value_len as usize;
        element[0..4].copy_from_slice(&entry.flags.to_le_bytes());
        element[4..8].copy_from_slice(&(pos as u32).to_le_bytes());
        element[8..12].copy_from_slice(&entry.key_len.to_le_bytes());
        element[12..16].copy_from_slice(&entry.value_len.to_le_bytes());
        let (here, rest) = data.split_at_mut_checked(len).ok_or_else(too_small)?;
        let (key, value) = here.split_at_mut(entry.key_len as usize);
        key.copy_from_slice(space.bytes(entry.location, key.len()));
        value.copy_from_slice(space.bytes(entry.location.plus(key.len()), value.len()));
        data = rest;
        pos = pos + len - ELEMENT_LEN;
    }
    data.fill(0);
    Ok(())
}

/// Encodes a branch into `out`, like [`leaf`]. All children must already have pages.
pub(crate) fn branch(
    space: &Space<'_>,
    entries: &[BranchEntry],
    header: Header,
    out: &mut [u8],
) -> Result<(), Error> {
    header.encode(out);
    let data_at = PAGE_HEADER_LEN + entries.len() * ELEMENT_LEN;
    if data_at > out.len() {
        return Err(too_small());
    }
    let (table, mut data) = out.split_at_mut(data_at);
    let mut pos = entries.len() * ELEMENT_LEN;
    for (entry, element) in entries
        .iter()
        .zip(table[PAGE_HEADER_LEN..].as_chunks_mut::<ELEMENT_LEN>().0)
    {
        let Child::Page(child) = entry.child else {
            return Err(corrupt(0, "child without a page"));
        };
        let len = entry.key_len as usize;
        element[0..4].copy_from_slice(&(pos as u32).to_le_bytes());
        element[4..8].copy_from_slice(&entry.key_len.to_le_bytes());
        element[8..16].copy_from_slice(&child.to_le_bytes());
        let (here, rest) = data.split_at_mut_checked(len).ok_or_else(too_small)?;
        here.copy_from_slice(space.bytes(entry.location, len));
        data = rest;
        pos = pos + len - ELEMENT_LEN;
    }
    data.fill(0);
    Ok(())
}
