//! Output of `du`.

use api::stelepb::Usage;
use cli::Table;
use go_compat::human_bytes;

use super::columns::{self, printable};
use super::{Json, JsonFields, Lines, Object, Printable};

const HEADINGS: [&str; 5] = ["keys", "size", "old versions", "history size", "name"];

/// What a prefix and its children store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixUsage {
    /// The member's revision.
    pub revision: i64,
    /// The sums over the whole prefix.
    pub total: Usage,
    /// The listed children.
    pub children: Vec<Usage>,
    /// Whether the limit has left children out.
    pub more: bool,
}

impl PrefixUsage {
    fn rows(&self) -> impl Iterator<Item = [String; 5]> {
        let children = self
            .children
            .iter()
            .map(|child| (child, printable(&child.name)));
        children
            .chain([(&self.total, "(total)".to_owned())])
            .map(|(usage, name)| {
                [
                    usage.keys.to_string(),
                    human_bytes(usage.bytes),
                    usage.history_revisions.to_string(),
                    human_bytes(usage.history_bytes),
                    name,
                ]
            })
    }
}

impl Printable for PrefixUsage {
    fn simple(&self, lines: &mut Lines) {
        columns::write(lines, HEADINGS, 4, self.rows());
    }

    fn json(&self, _hex: bool, out: &mut String) -> bool {
        self.write(out);
        true
    }

    fn table(&self) -> Option<Table> {
        Some(Table::new(HEADINGS, self.rows()))
    }
}

impl JsonFields for PrefixUsage {
    fn members(&self, object: &mut Object<'_>) {
        object.always("revision", &self.revision);
        object.always("total", &self.total);
        object.always("children", &self.children);
        object.always("more", &self.more);
    }
}

impl JsonFields for Usage {
    fn members(&self, object: &mut Object<'_>) {
        object.always("name", &cli::text(&self.name));
        object.always("key", &self.name);
        object.always("is_prefix", &self.is_prefix);
        object.always("keys", &self.keys);
        object.always("bytes", &self.bytes);
        object.always("history_revisions", &self.history_revisions);
        object.always("history_bytes", &self.history_bytes);
    }
}
