//! The rules, and the scopes that they define.

use std::time::Duration;

use primitives::Mutex;
use serde::Deserialize;

/// What happens to a write that exceeds a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    #[default]
    Enforce,
    Report,
    /// The rule has no limits. It only overrides a more general one.
    Exempt,
}

impl Mode {
    pub fn name(self) -> &'static str {
        match self {
            Self::Enforce => "enforce",
            Self::Report => "report",
            Self::Exempt => "exempt",
        }
    }
}

/// The limits of each prefix that is `depth` levels below `prefix`.
pub(crate) struct Rule {
    pub prefix: String,
    pub depth: u8,
    pub max_keys: Option<u64>,
    pub max_bytes: Option<u64>,
    pub mode: Mode,
    /// When an excess was last logged, and its scope.
    pub last_excess: Mutex<Option<(Duration, Vec<u8>)>>,
}

impl Rule {
    /// Returns the scope of this rule that contains `key`.
    pub fn scope_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let length = self.prefix.len();
        let root = key
            .get(..length)
            .filter(|root| *root == self.prefix.as_bytes())?;
        (0..self.depth).try_fold(root, |parent, _| mvcc::child_prefix(key, parent.len()))
    }

    /// Returns whether the prefix begins or ends with what a word processor or a copy has likely
    /// added: white space, or a curly quote, which YAML does not take for a quote.
    pub fn has_stray_characters(&self) -> bool {
        let is_stray = |c: char| c.is_whitespace() || ('\u{2018}'..='\u{201f}').contains(&c);
        self.prefix.starts_with(is_stray) || self.prefix.ends_with(is_stray)
    }

    /// Returns the label values of the metrics. They name no scope, because clients choose those.
    pub fn labels(&self) -> [String; 3] {
        [
            self.prefix.clone(),
            self.depth.to_string(),
            self.mode.name().to_owned(),
        ]
    }
}

/// The content of a valid file.
pub(crate) struct Rules {
    pub list: Vec<Rule>,
    /// The text that the rules were parsed from.
    pub source: String,
}

impl Rules {
    /// Returns whether `rule` limits one of its scopes. Of several rules for the same scope, the
    /// one with the longest prefix applies.
    pub fn applies(&self, rule: &Rule, scope: &[u8]) -> bool {
        let overrides = |other: &Rule| {
            other.prefix.len() > rule.prefix.len() && other.scope_of(scope) == Some(scope)
        };
        rule.mode != Mode::Exempt && !self.list.iter().any(overrides)
    }

    /// Warns about what the file's author probably did not intend.
    pub fn warn_about_mistakes(&self) {
        for rule in &self.list {
            let prefix = &rule.prefix;
            let depth = rule.depth;
            if rule.has_stray_characters() {
                let message = "a limited prefix begins or ends with white space or a curly quote, which is a part of it";
                tracing::warn!(prefix, depth, "{message}");
            }
            // Its keys still count towards the limits of the prefixes above it.
            if rule.mode == Mode::Exempt && !self.overrides_a_limit(rule) {
                tracing::warn!(prefix, depth, "an exempt rule overrides no prefix limit");
            }
        }
    }

    fn overrides_a_limit(&self, rule: &Rule) -> bool {
        // The names of children do not matter, but a slash right after the prefix can add a level.
        let children = "x/".repeat(rule.depth.into());
        let keys = ["", "/"].map(|slash| format!("{}{slash}{children}", rule.prefix));
        let mut scopes = keys.iter().filter_map(|key| rule.scope_of(key.as_bytes()));
        scopes.any(|scope| {
            self.list.iter().any(|other| {
                other.mode != Mode::Exempt
                    && other.prefix.len() < rule.prefix.len()
                    && other.scope_of(scope) == Some(scope)
            })
        })
    }

    /// Returns the limited scopes that contain `key`, each with its rule.
    pub fn scopes_of<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Rule)> {
        let scopes = self
            .list
            .iter()
            .filter_map(|rule| Some((rule.scope_of(key)?, rule)));
        scopes.filter(|(scope, rule)| self.applies(rule, scope))
    }
}
