//! Objects in JSON: parsing within the limits, and printing.

use std::fmt::{self, Write as _};

use serde::de::{self, DeserializeSeed, MapAccess, SeqAccess, Visitor};

use crate::node::{Budget, Node};
use crate::{Error, MAX_OUTPUT_BYTES};

/// Parses a document that is inside `depth` maps and lists.
pub(crate) fn parse(bytes: &[u8], budget: &mut Budget, depth: usize) -> Result<Node, Error> {
    let mut reason = Error::Invalid("JSON");
    let seed = Seed {
        budget,
        reason: &mut reason,
        depth,
    };
    let mut input = serde_json::Deserializer::from_slice(bytes);
    let node = seed.deserialize(&mut input);
    node.and_then(|node| input.end().map(|()| node))
        .map_err(|_| reason)
}

/// Builds one node.
struct Seed<'a> {
    budget: &'a mut Budget,
    /// Receives our own error, which serde's could carry only as text.
    reason: &'a mut Error,
    depth: usize,
}

impl Seed<'_> {
    fn child(&mut self) -> Seed<'_> {
        Seed {
            budget: self.budget,
            reason: self.reason,
            depth: self.depth + 1,
        }
    }
}

impl<'de> DeserializeSeed<'de> for Seed<'_> {
    type Value = Node;

    fn deserialize<D: de::Deserializer<'de>>(self, input: D) -> Result<Node, D::Error> {
        if let Err(error) = self.budget.spend(self.depth) {
            *self.reason = error;
            return Err(de::Error::custom(error));
        }
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Seed<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Bool(value))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Int(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Int(number.into()))
    }

    fn visit_f64<E: de::Error>(self, number: f64) -> Result<Node, E> {
        Node::float(number).map_err(E::custom)
    }

    fn visit_str<E>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut input: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = input.next_element_seed(self.child())? {
            items.push(item);
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut input: A) -> Result<Node, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = input.next_key()? {
            entries.push((key, input.next_value_seed(self.child())?));
        }
        Ok(Node::map(entries))
    }
}

/// Prints a node on one line.
pub(crate) fn print(node: &Node) -> Result<String, Error> {
    let mut out = String::new();
    push_node(&mut out, node);
    if out.len() > MAX_OUTPUT_BYTES {
        return Err(Error::TooLarge);
    }
    Ok(out)
}

fn push_node(out: &mut String, node: &Node) {
    // Writing to a string does not fail.
    match node {
        Node::Null => out.push_str("null"),
        Node::Bool(value) => _ = write!(out, "{value}"),
        Node::Int(number) => _ = write!(out, "{number}"),
        Node::Float(number) => _ = write!(out, "{number:?}"),
        Node::Text(text) => push_string(out, text),
        Node::Binary(bytes) => {
            let tagged = vec![("!!binary".to_owned(), Node::base64(bytes))];
            push_node(out, &Node::Map(tagged));
        }
        Node::List(items) => {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                push_node(out, item);
            }
            out.push(']');
        }
        Node::Map(entries) => {
            out.push('{');
            for (at, (key, value)) in entries.iter().enumerate() {
                out.push_str(if at == 0 { "" } else { "," });
                push_string(out, key);
                out.push(':');
                push_node(out, value);
            }
            out.push('}');
        }
    }
}

/// Also escapes the control characters that JSON allows, because terminals act on them.
fn push_string(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\n' => out.push_str("\\n"),
            _ if c.is_control() => _ = write!(out, "\\u{:04x}", u32::from(c)),
            _ => out.push(c),
        }
    }
    out.push('"');
}
