//! JSON serialization of the store, as in `.snap` files.

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use go_compat::{Escape, push_json_string};

use crate::json::{DocumentError, Reader};
use crate::tree::{Content, Id, Node, ROOT, Store};

/// Go's zero time, which marks a node without expiry.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A JSON object that is being parsed.
struct OpenObject {
    node: Id,
    /// Whether the object holds the children of `node` rather than its fields.
    is_list: bool,
    is_first: bool,
}

impl OpenObject {
    fn new(node: Id, is_list: bool) -> Self {
        Self {
            node,
            is_list,
            is_first: true,
        }
    }
}

impl Store {
    /// Parses the data of a `.snap` file of any release.
    pub fn from_document(data: &[u8]) -> Result<Self, DocumentError> {
        // Invalid UTF-8 becomes U+FFFD, as in Go.
        let text = String::from_utf8_lossy(data);
        let mut reader = Reader::new(&text);
        let mut store = Self::bare();
        // A real document spells out every path, so its length bounds their total size.
        store.add_path_budget(data.len());
        let mut is_first = true;
        let mut has_root = false;
        reader.object()?;
        while let Some(key) = reader.key(std::mem::take(&mut is_first))? {
            if reader.null() {
                continue;
            }
            if key.eq_ignore_ascii_case("Root") {
                store.read_tree(&mut reader)?;
                has_root = true;
            } else if key.eq_ignore_ascii_case("CurrentIndex") {
                store.index = reader.number()?;
            } else {
                reader.skip()?;
            }
        }
        reader.end()?;
        if has_root {
            Ok(store)
        } else {
            Err(reader.error("missing root"))
        }
    }

    fn read_tree(&mut self, reader: &mut Reader<'_>) -> Result<(), DocumentError> {
        reader.object()?;
        let mut open = vec![OpenObject::new(ROOT, false)];
        while let Some(object) = open.last_mut() {
            let Some(key) = reader.key(std::mem::take(&mut object.is_first))? else {
                open.pop();
                continue;
            };
            let id = object.node;
            let is_list = object.is_list;
            if reader.null() {
                continue;
            }
            if is_list {
                reader.object()?;
                let known = self.nodes.len();
                let child = self.add(id, &key, 0);
                if self.nodes.len() == known {
                    return Err(reader.error("duplicate node name"));
                }
                if self.exceeds_path_budget() {
                    return Err(reader.error("directories nested too deeply"));
                }
                self.make_file(child, Vec::new());
                open.push(OpenObject::new(child, false));
            } else if key.eq_ignore_ascii_case("Children") {
                reader.object()?;
                self.make_directory(id);
                open.push(OpenObject::new(id, true));
            } else {
                self.read_field(id, &key, reader)?;
            }
        }
        Ok(())
    }

    fn read_field(
        &mut self,
        id: Id,
        key: &str,
        reader: &mut Reader<'_>,
    ) -> Result<(), DocumentError> {
        if key.eq_ignore_ascii_case("Value") {
            let value = reader.string()?;
            if self.children(id).is_none() {
                self.make_file(id, value.into_owned().into_bytes());
            }
        } else if key.eq_ignore_ascii_case("ExpireTime") {
            let text = reader.string()?;
            if text != NEVER {
                let expires =
                    go_compat::parse_rfc3339(&text).ok_or_else(|| reader.error("invalid time"))?;
                self.set_expiry(id, Some(expires));
            }
        } else if key.eq_ignore_ascii_case("CreatedIndex") {
            let index = reader.number()?;
            self.change_node(id, |node| node.created = index);
        } else if key.eq_ignore_ascii_case("ModifiedIndex") {
            let index = reader.number()?;
            self.change_node(id, |node| node.modified = index);
        } else {
            reader.skip()?;
        }
        Ok(())
    }

    fn change_node(&mut self, id: Id, change: impl FnOnce(&mut Node)) {
        if let Some(node) = self.nodes.get_mut(&id) {
            change(node);
        }
    }

    fn make_file(&mut self, id: Id, value: Vec<u8>) {
        self.change_node(id, |node| node.content = Content::File(value));
    }

    fn make_directory(&mut self, id: Id) {
        if self.children(id).is_none() {
            self.change_node(id, |node| {
                node.content = Content::Directory(BTreeMap::new());
            });
        }
    }

    /// Serializes the shortest document that etcd loads: the tree, index and format version,
    /// without event history or statistics. Invalid UTF-8 in values becomes U+FFFD, as in etcd.
    pub fn to_document(&self) -> Vec<u8> {
        let mut out = String::from("{\"Root\":");
        self.push_tree(&mut out);
        out.push_str(",\"CurrentIndex\":");
        out.push_str(&self.index.to_string());
        out.push_str(",\"CurrentVersion\":2}");
        out.into_bytes()
    }

    fn push_tree(&self, out: &mut String) {
        /// A directory that is being written: its remaining children and the length of its path.
        type Rest<'s> = (btree_map::Iter<'s, Arc<str>, Id>, usize);
        let mut open: Vec<Rest<'_>> = Vec::new();
        let mut path = String::new();
        let mut next = self.nodes.get(&ROOT);
        loop {
            if let Some(node) = next.take() {
                push_fields(out, node, if path.is_empty() { "/" } else { &path });
                match &node.content {
                    Content::File(_) => out.push_str("null}"),
                    Content::Directory(children) => {
                        out.push('{');
                        open.push((children.iter(), path.len()));
                    }
                }
            }
            let Some((children, length)) = open.last_mut() else {
                return;
            };
            let Some((name, id)) = children.next() else {
                out.push_str("}}");
                open.pop();
                continue;
            };
            if !out.ends_with('{') {
                out.push(',');
            }
            push_json_string(out, name, Escape::Html);
            out.push(':');
            path.truncate(*length);
            path.push('/');
            path.push_str(name);
            next = self.nodes.get(id);
        }
    }
}

/// Writes a node's fields, up to the `Children` key.
fn push_fields(out: &mut String, node: &Node, path: &str) {
    out.push_str("{\"Path\":");
    push_json_string(out, path, Escape::Html);
    let expires = node
        .expires
        .map_or(NEVER.to_owned(), go_compat::format_rfc3339);
    let fields = format!(
        ",\"CreatedIndex\":{},\"ModifiedIndex\":{},\"ExpireTime\":\"{expires}\",\"Value\":",
        node.created, node.modified
    );
    out.push_str(&fields);
    let value = match &node.content {
        Content::File(value) => String::from_utf8_lossy(value),
        Content::Directory(_) => "".into(),
    };
    push_json_string(out, &value, Escape::Html);
    out.push_str(",\"Children\":");
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn nested(depth: usize) -> String {
        let tree = r#"{"Children":{"a":"#.repeat(depth) + "{}" + &"}}".repeat(depth);
        format!(r#"{{"Root":{tree},"CurrentIndex":{depth}}}"#)
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let store = Store::from_document(nested(3_000).as_bytes()).unwrap();
        assert_eq!((store.nodes.len(), store.index()), (3_001, 3_000));
        let error = Store::from_document(nested(1_000_000).as_bytes()).unwrap_err();
        assert_eq!(error.reason, "directories nested too deeply");
        let brackets = format!("{{\"x\":{}", "[".repeat(1_000_000));
        assert!(Store::from_document(brackets.as_bytes()).is_err());
        let deep = Store::from_document(nested(300).as_bytes()).unwrap();
        let again = Store::from_document(&deep.to_document()).unwrap();
        assert_eq!(again.nodes.len(), 301);
    }

    #[test]
    fn rejects_malformed_documents() {
        for (bad, want) in [
            ("", "expected an object at byte 0"),
            ("{}", "missing root at byte 2"),
            ("[]", "expected an object at byte 0"),
            (r#"{"Root":null}"#, "missing root at byte 13"),
            (r#"{"Root":{} "x":1}"#, "expected a comma at byte 11"),
            (r#"{"Root":{"Value":1}}"#, "expected a string at byte 17"),
            (
                r#"{"Root":{"ExpireTime":"soon"}}"#,
                "invalid time at byte 28",
            ),
            (
                r#"{"Root":{"CreatedIndex":-1}}"#,
                "expected an unsigned integer at byte 24",
            ),
            (
                r#"{"Root":{"Children":{"a":{},"a":{}}}}"#,
                "duplicate node name at byte 33",
            ),
            (r#"{"Root":{}}{"#, "trailing data at byte 11"),
            (r#"{"Root":{"Value":"\"#, "unterminated string at byte 17"),
        ] {
            let error = Store::from_document(bad.as_bytes()).unwrap_err();
            assert_eq!(error.to_string(), format!("v2 store: {want}"), "{bad}");
        }
    }

    #[test]
    fn keys_match_case_insensitively_and_strings_are_unescaped() {
        let text = r#" { "root" : { "CHILDREN" : { "1" : { "Children" : { "\u00e9" : { "value" : "a\n" , "new" : [ { } , 1.5e3 ] } } } } } } "#;
        let store = Store::from_document(text.as_bytes()).unwrap();
        let key = store.keys().next().unwrap();
        assert_eq!((key.path.as_str(), key.value), ("/é", &b"a\n"[..]));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = Store::from_document(&bytes);
        }

        #[test]
        fn arbitrary_tokens_do_not_panic(text in r#"\{"Root":(\{|\}|"Children":|"a":|"Value":|"ExpireTime":|"x"|\\|,|1|null){0,20}"#) {
            let _ = Store::from_document(text.as_bytes());
        }
    }
}
