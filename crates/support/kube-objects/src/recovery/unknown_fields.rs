//! Unknown protobuf fields in manifests. The API server rejects their names, such as `#15`.
//!
//! Kubernetes writes most fields even if they are empty, so an object from an old release has the
//! fields that were retired since. The walk follows the schema, because a user's own map can have
//! such keys too.

use std::collections::BTreeSet;

use crate::node::Node;
use crate::schema::{self, Form, Message, Shape, Type};
use crate::{Encoding, Object};

/// Removes the empty unknown fields. Returns a sentence for each field that may matter.
pub(super) fn remove_empty(object: &mut Object) -> BTreeSet<String> {
    let mut problems = BTreeSet::new();
    if object.encoding() == Encoding::Protobuf {
        let message = schema::kind(object.api_version(), object.kind());
        clean(message, &mut object.root, &mut problems);
    }
    problems
}

fn clean(message: &Message, node: &mut Node, problems: &mut BTreeSet<String>) {
    let (Form::Map, Node::Map(entries)) = (message.form, &mut *node) else {
        return;
    };
    entries.retain(|(name, value)| {
        let Some(number) = name.strip_prefix('#') else {
            return true;
        };
        let is_empty = *value == Node::Int(0) || value.text(&[]) == Some("");
        // A new field has a higher number than all known ones, and its `false` can have a meaning.
        let is_retired = number
            .parse()
            .is_ok_and(|number: u32| message.fields.iter().any(|it| it.number > number));
        if !is_empty {
            problems.insert(format!("remove or rename the unknown field '{name}'"));
        } else if !is_retired {
            problems.insert(format!(
                "its unknown field {number} was empty, and is left out"
            ));
        }
        !is_empty
    });
    clean_children(message, node, problems);
}

fn clean_children(message: &Message, node: &mut Node, problems: &mut BTreeSet<String>) {
    for field in &message.fields {
        let Type::Message(at) = field.element else {
            continue;
        };
        let inner = schema::message(at);
        if field.name.is_empty() {
            clean_children(inner, node, problems);
            continue;
        }
        let visit = |child| clean(inner, child, problems);
        match (field.shape, node.get_mut(&[field.name])) {
            (Shape::List, Some(Node::List(items))) => items.iter_mut().for_each(visit),
            (Shape::Map, Some(Node::Map(entries))) => {
                entries.iter_mut().map(|entry| &mut entry.1).for_each(visit);
            }
            (_, child) => child.into_iter().for_each(visit),
        }
    }
}
