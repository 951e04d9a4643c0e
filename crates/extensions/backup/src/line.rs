//! Lines: paths through a history's manifests, and the moments that they can restore.

use std::collections::HashMap;

use crate::{Digest, Entry, Error, History, Kind, Name, Time, format_time};

/// Number of manifests at the end of a line among which a readable one is searched.
const MAX_ENDS: usize = 8;

/// The moment to restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// Everything in the backup.
    Latest,
    /// The last moment at which this revision was current.
    Revision(i64),
    /// This time.
    Time(Time),
}

/// An interval in which every moment can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// The manifest whose end is the first moment.
    pub first: Name,
    /// The manifest whose end is the last moment.
    pub last: Name,
}

/// An interval that cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The manifest whose end is the last restorable moment before it, if there is one.
    pub after: Option<Name>,
    /// The manifest whose end is the first restorable moment after it, if there is one.
    pub before: Option<Name>,
    /// What is missing from the store. `None` if the writer has recorded that it could not upload
    /// the changes.
    pub damage: Option<String>,
}

/// The manifests from which one moment is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// A full copy, followed by the increments since.
    pub steps: Vec<Name>,
    /// Where to stop inside the last increment.
    pub(crate) until: Target,
    /// For a time inside an increment, the last manifests of the line, newest first. The first
    /// readable one has the clock setting that is taken to be right.
    pub(crate) ends: Vec<Name>,
    /// Whether the requested time is after the last manifest.
    pub(crate) is_after_end: bool,
}

/// A start or an increment on a line.
#[derive(Clone, Debug)]
struct Node {
    entry: Entry,
    /// Whether the manifest of its predecessor exists.
    is_linked: bool,
    /// The complete full copy of the state at its end, if there is one.
    copy: Option<Name>,
    /// The position of the full copy from which the moments inside this increment are restored.
    inside: Option<usize>,
    /// The same for the moment at its end.
    at_end: Option<usize>,
}

/// One path through a history, oldest first. It never mixes two branches in one restore.
#[derive(Clone, Debug)]
pub struct Line(Vec<Node>);

impl Line {
    pub(crate) fn new(history: &History, tip: Option<&Name>) -> Self {
        let copies = history.copies_by_predecessor();
        let mut nodes: Vec<Node> = Vec::new();
        for (entry, is_linked) in path_to(history, tip).into_iter().rev() {
            let (copy, inside) = match entry.name.kind {
                Kind::Start => (entry.is_complete.then_some(entry.name), None),
                _ => {
                    let before = nodes.last().filter(|_| is_linked && entry.is_complete);
                    let copy = copies.get(&entry.name.id).copied();
                    (copy, before.and_then(|node| node.at_end))
                }
            };
            nodes.push(Node {
                entry,
                is_linked,
                copy,
                inside,
                at_end: copy.map(|_| nodes.len()).or(inside),
            });
        }
        Self(nodes)
    }

    /// Returns the starts and increments.
    pub fn names(&self) -> impl DoubleEndedIterator<Item = &Name> {
        self.0.iter().map(|node| &node.entry.name)
    }

    /// Returns the complete full copies, including the starts.
    pub fn full_copies(&self) -> impl DoubleEndedIterator<Item = &Name> {
        self.0.iter().filter_map(|node| node.copy.as_ref())
    }

    /// Returns the positions of the first and last node of each span.
    fn runs(&self) -> Vec<(usize, usize)> {
        let mut runs: Vec<(usize, usize)> = Vec::new();
        for (at, node) in self.0.iter().enumerate() {
            match runs.last_mut() {
                Some((_, last)) if node.inside.is_some() => *last = at,
                _ if node.at_end.is_some() => runs.push((at, at)),
                _ => {}
            }
        }
        runs
    }

    fn name(&self, at: usize) -> Name {
        self.0[at].entry.name
    }

    /// Returns the restorable intervals.
    pub fn spans(&self) -> Vec<Span> {
        let span = |(first, last)| Span {
            first: self.name(first),
            last: self.name(last),
        };
        self.runs().into_iter().map(span).collect()
    }

    /// Returns the intervals between and after the spans. Increments before the first full copy are
    /// what pruning leaves, and no gap.
    pub fn gaps(&self) -> Vec<Gap> {
        let runs = self.runs();
        let mut gaps = Vec::new();
        if runs.is_empty() && !self.0.is_empty() {
            gaps.push(self.gap(None, None));
        }
        for (number, (_, last)) in runs.iter().enumerate() {
            if last + 1 < self.0.len() {
                gaps.push(self.gap(Some(*last), runs.get(number + 1).map(|run| run.0)));
            }
        }
        gaps
    }

    fn gap(&self, after: Option<usize>, before: Option<usize>) -> Gap {
        let node = &self.0[after.map_or(0, |at| at + 1)];
        let object = node.entry.name.object();
        let damage = if !node.entry.is_complete {
            Some(format!(
                "{object} is corrupt, or has a missing or truncated piece"
            ))
        } else if !node.is_linked {
            Some(format!("the manifest before {object} is missing"))
        } else {
            None
        };
        Gap {
            after: after.map(|at| self.name(at)),
            before: before.map(|at| self.name(at)),
            damage,
        }
    }

    /// Returns the manifests from the full copy at `base` to the node at `last`.
    fn steps(&self, base: usize, last: usize) -> Vec<Name> {
        let increments = (base + 1..=last).map(|at| self.name(at));
        self.0[base].copy.into_iter().chain(increments).collect()
    }

    /// Returns, for each span, the manifests that contain all its changes.
    pub(crate) fn steps_of_spans(&self) -> Vec<Vec<Name>> {
        let runs = self.runs().into_iter();
        runs.map(|(first, last)| self.steps(first, last)).collect()
    }

    /// Returns how to restore `target`. A time after the last manifest selects its end.
    pub fn plan(&self, target: Target) -> Result<Plan, Error> {
        let last = self.0.len().checked_sub(1);
        let plan = match target {
            Target::Latest => last.and_then(|at| self.plan_end(at)),
            Target::Revision(revision) => (0..self.0.len()).rev().find_map(|at| {
                let end = self.name(at).revision;
                let is_inside = at > 0 && (self.name(at - 1).revision..end).contains(&revision);
                let inside = is_inside.then(|| self.plan_inside(at, target)).flatten();
                inside.or_else(|| (revision == end).then(|| self.plan_end(at)).flatten())
            }),
            Target::Time(time) => {
                let before = self.0.iter().rposition(|node| node.entry.name.time <= time);
                before.and_then(|at| {
                    let is_after_end = Some(at) == last && self.name(at).time < time;
                    if is_after_end || self.name(at).time == time {
                        let plan = self.plan_end(at)?;
                        Some(Plan {
                            is_after_end,
                            ..plan
                        })
                    } else {
                        let plan = self.plan_inside(at + 1, target)?;
                        let ends = self.ends();
                        Some(Plan { ends, ..plan })
                    }
                })
            }
        };
        plan.ok_or_else(|| self.not_restorable(target))
    }

    fn plan_end(&self, at: usize) -> Option<Plan> {
        Some(Plan {
            steps: self.steps(self.0[at].at_end?, at),
            until: Target::Latest,
            ends: Vec::new(),
            is_after_end: false,
        })
    }

    fn plan_inside(&self, at: usize, until: Target) -> Option<Plan> {
        let steps = self.steps(self.0[at].inside?, at);
        Some(Plan {
            steps,
            until,
            ends: Vec::new(),
            is_after_end: false,
        })
    }

    /// Returns the last few manifests, newest first.
    pub(crate) fn ends(&self) -> Vec<Name> {
        self.names().rev().take(MAX_ENDS).copied().collect()
    }

    fn not_restorable(&self, target: Target) -> Error {
        let mut message = match target {
            Target::Latest => "the end of the backup cannot be restored".to_owned(),
            Target::Revision(revision) => format!("revision {revision} cannot be restored"),
            Target::Time(time) => format!("the state at {} cannot be restored", format_time(time)),
        };
        let spans: Vec<String> = self.spans().iter().map(Span::to_string).collect();
        let damage = self.gaps().into_iter().filter_map(|gap| gap.damage);
        let restorable = if spans.is_empty() {
            "there is no complete full copy".to_owned()
        } else {
            format!("the backup has {}", spans.join(", and "))
        };
        for part in damage.chain([restorable]) {
            message.extend(["; ", &part]);
        }
        Error::Target(message)
    }
}

impl std::fmt::Display for Span {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let first = &self.first;
        let last = &self.last;
        let from = format_time(first.time);
        let to = format_time(last.time);
        write!(
            f,
            "revisions {} to {}, from {from} to {to}",
            first.revision, last.revision
        )
    }
}

/// Returns the nodes from `tip` back to the oldest, each with whether its predecessor exists.
/// Across a missing manifest, the path continues with the closest earlier node.
fn path_to(history: &History, tip: Option<&Name>) -> Vec<(Entry, bool)> {
    let nodes: Vec<&Entry> = history.nodes().collect();
    let by_id: HashMap<Digest, &Entry> = nodes.iter().map(|node| (node.name.id, *node)).collect();
    let mut path = Vec::new();
    let mut next = tip.and_then(|tip| by_id.get(&tip.id)).copied();
    while let Some(node) = next {
        let earlier = &nodes[..nodes.partition_point(|e| e.name.sequence < node.name.sequence)];
        let previous = by_id.get(&node.name.previous).copied();
        let previous = previous.filter(|previous| previous.name.sequence + 1 == node.name.sequence);
        path.push((*node, previous.is_some()));
        next = previous.or(earlier.last().copied());
    }
    path
}
