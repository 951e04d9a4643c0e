//! Output of `du`.

use api::stelepb::{LimitUsage, Usage};
use cli::Table;
use go_compat::human_bytes;

use super::columns::{self, printable};
use super::{Buffer, Json, JsonFields, Lines, Object, Printable};

const HEADINGS: [&str; 5] = ["keys", "size", "old versions", "history size", "name"];
const LIMIT_HEADINGS: [&str; 7] = [
    "keys",
    "max keys",
    "size",
    "max size",
    "used",
    "mode",
    "limited prefix",
];

/// What a prefix and its children store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrefixUsage {
    /// The member's revision.
    pub revision: i64,
    /// The sums over the whole prefix.
    pub total: Usage,
    /// The children of the prefix.
    pub level: UsageLevel,
    /// The use of the prefix limits.
    pub limits: Vec<LimitUsage>,
}

/// The children of one prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageLevel {
    /// The listed children, each with its own children if the depth includes those.
    pub children: Vec<(Usage, Option<UsageLevel>)>,
    /// Whether the limit has left children out.
    pub more: bool,
}

impl UsageLevel {
    /// Returns whether the limit has left children out, here or further down.
    pub fn omits_children(&self) -> bool {
        let mut levels = self.children.iter().filter_map(|(_, below)| below.as_ref());
        self.more || levels.any(Self::omits_children)
    }

    /// Returns the children, each followed by its descendants.
    fn descendants(&self) -> Vec<&Usage> {
        let mut all = Vec::new();
        for (child, below) in &self.children {
            all.push(child);
            all.extend(below.iter().flat_map(Self::descendants));
        }
        all
    }
}

impl PrefixUsage {
    fn rows(&self) -> impl Iterator<Item = [String; 5]> + Clone {
        let descendants = self.level.descendants().into_iter();
        descendants
            .map(|child| (child, printable(&child.name)))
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
    fn simple(&self, lines: &mut Lines<'_>) {
        columns::write(lines, HEADINGS, 4, self.rows());
        if !self.limits.is_empty() {
            lines.line("");
            columns::write(lines, LIMIT_HEADINGS, 5, self.limits.iter().map(limit_row));
        }
    }

    fn json(&self, _hex: bool, out: &mut Buffer) -> bool {
        self.write(out);
        true
    }

    fn tables(&self, lines: &mut Lines<'_>) -> bool {
        let mut write = |line: &str| lines.bytes(line.as_bytes());
        Table::stream(HEADINGS, self.rows(), &mut write);
        if !self.limits.is_empty() {
            Table::stream(LIMIT_HEADINGS, self.limits.iter().map(limit_row), write);
        }
        true
    }
}

impl JsonFields for PrefixUsage {
    fn members(&self, object: &mut Object<'_>) {
        object.always("revision", &self.revision);
        object.always("total", &self.total);
        self.level.members(object);
        object.field("limits", &self.limits);
    }
}

impl JsonFields for UsageLevel {
    fn members(&self, object: &mut Object<'_>) {
        object.always("children", &self.children);
        object.always("more", &self.more);
    }
}

impl JsonFields for (Usage, Option<UsageLevel>) {
    fn members(&self, object: &mut Object<'_>) {
        let (child, below) = self;
        child.members(object);
        if let Some(level) = below {
            level.members(object);
        }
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

fn limit_row(limit: &LimitUsage) -> [String; 7] {
    let maximum = |value, format: fn(u64) -> String| match value {
        0 => "-".to_owned(),
        _ => format(value),
    };
    let mode = if limit.is_enforced {
        "enforce"
    } else {
        "report"
    };
    [
        limit.keys.to_string(),
        maximum(limit.max_keys, |keys| keys.to_string()),
        human_bytes(limit.bytes),
        maximum(limit.max_bytes, human_bytes),
        format!("{:.0}%", limit.share() * 100.0),
        mode.to_owned(),
        printable(&limit.prefix),
    ]
}

impl JsonFields for LimitUsage {
    fn members(&self, object: &mut Object<'_>) {
        object.always("name", &cli::text(&self.prefix));
        object.always("key", &self.prefix);
        object.always("keys", &self.keys);
        object.always("max_keys", &self.max_keys);
        object.always("bytes", &self.bytes);
        object.always("max_bytes", &self.max_bytes);
        object.always("is_enforced", &self.is_enforced);
        object.always("is_partial", &self.is_partial);
    }
}
