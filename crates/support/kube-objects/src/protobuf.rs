//! Objects in protobuf, converted as Go's JSON encoder would show their structs.
//!
//! A field that the table lacks, or that has another wire type than the table says, is named by its
//! number, such as `#17`.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::node::{Budget, Entry, Node};
use crate::schema::{self, Field, Form, Message, Shape, Type};
use crate::wire::{self, INVALID, Wire};
use crate::{Error, cbor, json};

pub(crate) const MAGIC: &[u8] = b"k8s\0";

/// Decodes the envelope, `runtime.Unknown`, and the object in it.
pub(crate) fn parse(value: &[u8], budget: &mut Budget) -> Result<Node, Error> {
    let envelope = value.strip_prefix(MAGIC).ok_or(INVALID)?;
    let [Some(type_meta), Some(body), content_encoding, _] = wire::strings(envelope)? else {
        return Err(INVALID);
    };
    if content_encoding.is_some_and(|name| !name.is_empty()) {
        return Err(Error::Unsupported("content encoding"));
    }
    let (api_version, kind) = read_type_meta(type_meta).ok_or(INVALID)?;
    let mut root = message(schema::kind(api_version, kind), body, budget, 0)?;
    set_type(&mut root, api_version, kind);
    // Protobuf has no place for the type of a nested object, and the API server restores this one.
    if kind == "StatefulSet"
        && let Some(Node::List(claims)) = root.get_mut(&["spec", "volumeClaimTemplates"])
    {
        for claim in claims {
            budget.spend(0)?;
            set_type(claim, "v1", "PersistentVolumeClaim");
        }
    }
    Ok(root)
}

fn set_type(object: &mut Node, api_version: &str, kind: &str) {
    object.insert("apiVersion", Node::Text(api_version.to_owned()));
    object.insert("kind", Node::Text(kind.to_owned()));
}

/// Returns an object's kind, even if the rest of the value is corrupt.
pub(crate) fn kind(value: &[u8]) -> Option<&str> {
    match wire::fields(value.strip_prefix(MAGIC)?).find(|field| matches!(field, Ok((1, _))))? {
        Ok((_, Wire::Bytes(type_meta))) => Some(read_type_meta(type_meta)?.1),
        _ => None,
    }
}

fn read_type_meta(bytes: &[u8]) -> Option<(&str, &str)> {
    let [api_version, kind] = wire::strings(bytes).ok()?;
    Some((
        str::from_utf8(api_version?).ok()?,
        str::from_utf8(kind?).ok()?,
    ))
}

fn message(
    schema: &Message,
    bytes: &[u8],
    budget: &mut Budget,
    depth: usize,
) -> Result<Node, Error> {
    let mut by_number = BTreeMap::<u32, Vec<Wire<'_>>>::new();
    for field in wire::fields(bytes) {
        let (number, value) = field?;
        budget.spend(depth + 1)?;
        by_number.entry(number).or_default().push(value);
    }
    let mut entries = Vec::new();
    for field in &schema.fields {
        let Some(values) = by_number.get(&field.number) else {
            if field.null_if_absent {
                budget.spend(depth + 1)?;
                entries.push((field.name.to_owned(), Node::Null));
            }
            continue;
        };
        if values.iter().all(|value| fits(field, *value)) {
            add_field(&mut entries, field, values, budget, depth)?;
            by_number.remove(&field.number);
        }
    }
    if by_number.is_empty()
        && let Some(node) = simplify(schema.form, &mut entries)
    {
        return Ok(node);
    }
    for (number, values) in by_number {
        let node = if let [value] = values[..] {
            unknown(value, budget, depth + 1)?
        } else {
            budget.spend(depth + 2)?;
            let items = values
                .iter()
                .map(|value| unknown(*value, budget, depth + 2));
            Node::List(items.collect::<Result<_, _>>()?)
        };
        entries.push((format!("#{number}"), node));
    }
    Ok(Node::map(entries))
}

/// Returns whether a value has the wire type of its field. Kubernetes does not pack lists.
fn fits(field: &Field, value: Wire<'_>) -> bool {
    match field.element {
        _ if field.shape == Shape::Map => matches!(value, Wire::Bytes(_)),
        Type::Bool => matches!(value, Wire::Varint(0 | 1)),
        Type::Int | Type::Duration => matches!(value, Wire::Varint(_)),
        Type::Double => matches!(value, Wire::Fixed64(_)),
        Type::String | Type::Bytes | Type::Json | Type::Message(_) => {
            matches!(value, Wire::Bytes(_))
        }
    }
}

/// Adds all occurrences of a field to the entries of a message at `depth`.
fn add_field(
    entries: &mut Vec<Entry>,
    field: &Field,
    values: &[Wire<'_>],
    budget: &mut Budget,
    depth: usize,
) -> Result<(), Error> {
    if field.shape != Shape::Single {
        budget.spend(depth + 2)?;
    }
    let node = match (field.shape, values) {
        (Shape::Single, [value]) => element(field.element, *value, budget, depth + 1)?,
        // Kubernetes never writes a field twice, and showing one occurrence would hide the other.
        (Shape::Single, _) => return Err(INVALID),
        (Shape::List, _) => {
            let items = values
                .iter()
                .map(|value| element(field.element, *value, budget, depth + 2));
            Node::List(items.collect::<Result<_, _>>()?)
        }
        (Shape::Map, _) => {
            let pairs = values
                .iter()
                .map(|value| map_entry(field.element, *value, budget, depth + 2));
            Node::map(pairs.collect::<Result<_, _>>()?)
        }
    };
    match node {
        Node::Map(inlined) if field.name.is_empty() => {
            // The numbers of unknown fields count within their own message.
            entries.extend(
                inlined
                    .into_iter()
                    .map(|(name, node)| match name.strip_prefix('#') {
                        Some(number) => (format!("#{}.{number}", field.number), node),
                        None => (name, node),
                    }),
            );
        }
        Node::Null | Node::Bool(false) | Node::Int(0) if field.omit_zero => {}
        Node::Text(text) if field.omit_zero && text.is_empty() => {}
        node => entries.push((field.name.to_owned(), node)),
    }
    Ok(())
}

fn map_entry(of: Type, entry: Wire<'_>, budget: &mut Budget, depth: usize) -> Result<Entry, Error> {
    let Wire::Bytes(entry) = entry else {
        return Err(INVALID);
    };
    let [key, value] = wire::strings(entry)?.map(Option::unwrap_or_default);
    let key = str::from_utf8(key).map_err(|_| Error::Invalid("UTF-8 in a map key"))?;
    Ok((
        key.to_owned(),
        element(of, Wire::Bytes(value), budget, depth)?,
    ))
}

fn element(of: Type, value: Wire<'_>, budget: &mut Budget, depth: usize) -> Result<Node, Error> {
    Ok(match (of, value) {
        (Type::Bool, Wire::Varint(number)) => Node::Bool(number != 0),
        (Type::Int, Wire::Varint(number)) => Node::Int((number as i64).into()),
        (Type::Duration, Wire::Varint(nanos)) => Node::Text(go_compat::format_nanos(nanos as i64)),
        (Type::Double, Wire::Fixed64(bits)) => Node::float(f64::from_bits(bits))?,
        (Type::String, Wire::Bytes(bytes)) => Node::string(bytes.to_vec()),
        (Type::Bytes, Wire::Bytes(bytes)) => Node::base64(bytes),
        (Type::Json, Wire::Bytes(bytes)) => embedded(bytes, budget, depth)?,
        (Type::Message(at), Wire::Bytes(bytes)) => {
            message(schema::message(at), bytes, budget, depth)?
        }
        _ => return Err(INVALID),
    })
}

fn embedded(bytes: &[u8], budget: &mut Budget, depth: usize) -> Result<Node, Error> {
    let parsed = match bytes.first() {
        None => Ok(Node::Null),
        // No JSON document starts with such a byte, and every CBOR map or tag does.
        Some(0x80..) => cbor::parse(bytes, budget, depth),
        Some(_) => json::parse(bytes, budget, depth),
    };
    match parsed {
        // A `RawExtension` can hold anything.
        Err(Error::Invalid(_) | Error::Unsupported(_)) => Ok(Node::Binary(bytes.to_vec())),
        other => other,
    }
}

/// Converts a message that JSON does not show as a map. Returns `None`, and leaves the entries
/// alone, if the message is an ordinary one or the conversion would lose data.
fn simplify(form: Form, entries: &mut Vec<Entry>) -> Option<Node> {
    let chosen = match (form, &entries[..]) {
        (Form::Time | Form::MicroTime | Form::Last, []) => return Some(Node::Null),
        (Form::List, []) => return Some(Node::List(Vec::new())),
        (Form::Time | Form::MicroTime, [(_, Node::Int(seconds)), (_, Node::Int(nanos))]) => {
            return time(*seconds, *nanos, form).map(Node::Text);
        }
        (Form::IntOrString, [(_, Node::Int(0)), _, _]) => 1,
        (Form::IntOrString, [(_, Node::Int(1)), _, _]) => 2,
        (Form::Last | Form::List, _) => entries.len() - 1,
        _ => return None,
    };
    Some(entries.swap_remove(chosen).1)
}

/// Formats a time with the precision that the API server reads.
fn time(seconds: i128, nanos: i128, form: Form) -> Option<String> {
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    let since_epoch = SignedDuration::from_secs(seconds.try_into().ok()?);
    let time = EPOCH.checked_add(since_epoch).ok()?;
    if time.year() < 0 || !(0..1_000_000_000).contains(&nanos) {
        return None;
    }
    Some(match form {
        Form::MicroTime => format!("{time}.{:06}Z", nanos / 1000),
        _ => format!("{time}Z"),
    })
}

/// Shows a value of unknown type so that its bytes can be reconstructed.
fn unknown(value: Wire<'_>, budget: &mut Budget, depth: usize) -> Result<Node, Error> {
    let (name, bits) = match value {
        Wire::Varint(number) => return Ok(Node::Int((number as i64).into())),
        Wire::Bytes(bytes) if looks_like_message(bytes) => {
            return message(&schema::UNKNOWN, bytes, budget, depth);
        }
        Wire::Bytes(bytes) => return Ok(Node::string(bytes.to_vec())),
        Wire::Fixed64(bits) => ("fixed64", bits),
        Wire::Fixed32(bits) => ("fixed32", bits.into()),
    };
    budget.spend(depth + 1)?;
    Ok(Node::map(vec![(name.to_owned(), Node::Int(bits.into()))]))
}

/// Many words are also valid messages, so a message must contain a control character, as the tags
/// of the first three fields are. Its fields must be in order, which a map would not preserve.
fn looks_like_message(bytes: &[u8]) -> bool {
    let is_text = |text: &str| {
        let is_plain = |c: char| !c.is_control() || matches!(c, '\n' | '\r' | '\t');
        !text.starts_with(char::is_control) && text.chars().all(is_plain)
    };
    if str::from_utf8(bytes).is_ok_and(is_text) {
        return false;
    }
    let mut previous = 0;
    let is_in_order = wire::fields(bytes).all(|field| match field {
        Ok((number, Wire::Varint(_) | Wire::Bytes(_))) => {
            std::mem::replace(&mut previous, number) <= number
        }
        _ => false,
    });
    is_in_order && bytes.iter().any(u8::is_ascii_control)
}
