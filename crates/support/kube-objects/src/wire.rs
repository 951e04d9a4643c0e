//! Protobuf's wire format.

use prost::encoding::{decode_varint, encoded_len_varint};

use crate::Error;

pub(crate) const INVALID: Error = Error::Invalid("protobuf");

/// One occurrence of a field.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
}

/// Takes a varint from the start of `input`. It must have its shortest form, so that the number
/// stands for exactly these bytes.
pub(crate) fn varint(input: &mut &[u8]) -> Option<u64> {
    let before = input.len();
    let number = decode_varint(input).ok()?;
    (before - input.len() == encoded_len_varint(number)).then_some(number)
}

/// Returns the fields of a message with their numbers. An error is the last item.
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<(u32, Wire<'_>), Error>> {
    std::iter::from_fn(move || {
        if message.is_empty() {
            return None;
        }
        let next = field(&mut message);
        if next.is_none() {
            message = &[];
        }
        Some(next.ok_or(INVALID))
    })
}

fn field<'a>(input: &mut &'a [u8]) -> Option<(u32, Wire<'a>)> {
    let tag = u32::try_from(varint(input)?).ok()?;
    let value = match tag & 7 {
        0 => Wire::Varint(varint(input)?),
        1 => Wire::Fixed64(u64::from_le_bytes(input.split_off(..8)?.try_into().ok()?)),
        2 => {
            let length = usize::try_from(varint(input)?).ok()?;
            Wire::Bytes(input.split_off(..length)?)
        }
        5 => Wire::Fixed32(u32::from_le_bytes(input.split_off(..4)?.try_into().ok()?)),
        _ => return None,
    };
    (tag >> 3 != 0).then_some((tag >> 3, value))
}

/// Reads a message whose only fields are the strings 1 to `N`.
pub(crate) fn strings<const N: usize>(message: &[u8]) -> Result<[Option<&[u8]>; N], Error> {
    let mut found = [None; N];
    for field in fields(message) {
        let (number, value) = field?;
        match (found.get_mut(number as usize - 1), value) {
            (Some(slot @ None), Wire::Bytes(bytes)) => *slot = Some(bytes),
            _ => return Err(INVALID),
        }
    }
    Ok(found)
}
