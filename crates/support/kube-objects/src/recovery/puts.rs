//! Plan for writing stored values back. That bypasses the API server, so the checks are made here.

use std::collections::BTreeMap;

use super::survey::KeyUse;
use super::{Change, Cluster, Fate, Notes, Survey, resource_of};
use crate::{ENCRYPTED_PREFIX, Object, Pair};

/// Maximum length of a chain of owners that is ordered. References can form a cycle.
const MAX_OWNER_DEPTH: usize = 16;

/// What the operator has asked for.
#[derive(Clone, Copy)]
pub struct PutOptions {
    /// Whether a namespace is selected. Otherwise the keys are rolled back, whatever has become of
    /// them, unless that harms other objects.
    pub is_namespace: bool,
    /// Whether to write the values that would be omitted as harmful.
    pub is_forced: bool,
}

/// The values to write back.
pub struct Puts {
    /// Positions in the changes, in the order of writing.
    pub order: Vec<usize>,
    /// The positions of the values that would do harm, each with that harm. It can quote a value.
    pub harmful: Vec<(usize, String)>,
    /// What is omitted or doubtful.
    pub notes: Notes,
}

impl Puts {
    /// Decides which of the changes to undo.
    pub fn plan(
        changes: &[Change<'_>],
        cluster: &Cluster,
        mut survey: Survey,
        options: PutOptions,
    ) -> Self {
        let mut order = Vec::new();
        let mut harmful = Vec::new();
        let mut notes = Notes::default();
        for (at, change) in changes.iter().enumerate() {
            let pair = change.before;
            if !cluster.contains(pair.key) {
                notes.omit(pair, "it is not part of this cluster");
                continue;
            }
            if let Some(harm) = harm(change, &survey, options) {
                if !options.is_forced {
                    notes.omit(pair, &harm);
                    harmful.push((at, harm));
                    continue;
                }
                notes.check(pair, &harm);
            }
            survey.add_dependency(pair);
            order.push(at);
        }
        for change in order.iter().map(|at| &changes[*at]) {
            note_doubts(change.before, &survey, &mut notes);
            if let Some(loss) = overwrite(change, options) {
                notes.check(change.before, loss);
            }
        }
        // Even a whole namespace can have owners outside it.
        let encrypted = order
            .iter()
            .filter(|at| is_encrypted(changes[**at].before))
            .count();
        if encrypted > 0 {
            notes.check_all(
                &format!("the encrypted objects ({encrypted})"),
                "their owners are unknown; one whose owner is gone is deleted again",
            );
        }
        let ranks = ranks(changes);
        order.sort_by_key(|at| ranks[*at]);
        Self {
            order,
            harmful,
            notes,
        }
    }
}

fn is_encrypted(pair: Pair<'_>) -> bool {
    pair.value.starts_with(ENCRYPTED_PREFIX)
}

/// Returns what happens to the live object that a value overwrites.
fn overwrite(change: &Change<'_>, options: PutOptions) -> Option<&'static str> {
    match change.fate() {
        Fate::Deleted => None,
        // `harm` has reported it.
        Fate::Recreated if options.is_namespace => None,
        _ if !options.is_namespace && !change.after?.is_kubernetes() => None,
        Fate::Recreated => Some("it was created again, and the new object is replaced"),
        Fate::Modified => Some("it exists, and loses its later changes"),
        Fate::Terminating => Some("its deletion is cancelled, but some finalizers may have run"),
    }
}

/// Returns how a value is stored, and what an API server needs to read it.
fn encryption(label: Option<&str>) -> (&str, &'static str) {
    label.map_or(("stored as plaintext", "the identity provider"), |it| {
        (it, "that key")
    })
}

/// Returns the damage that writing a value back would do.
fn harm(change: &Change<'_>, survey: &Survey, options: PutOptions) -> Option<String> {
    let pair = change.before;
    if let Some((label, KeyUse::Replaced)) = survey.key_use(pair) {
        let (label, needed) = encryption(label.as_deref());
        return Some(format!(
            "{label}, which is no longer in use; --force is safe only if every API server still has {needed}"
        ));
    }
    let fate = options.is_namespace.then(|| change.fate());
    if fate == Some(Fate::Recreated) {
        return Some("it was created again; --force replaces the new object".to_owned());
    }
    let object = pair.object()?;
    if object.is_core("Namespace") && object.is_terminating() {
        return Some("it would delete its content again; choose an earlier revision".to_owned());
    }
    if object.is_core("Pod") && fate == Some(Fate::Terminating) {
        return Some("it is shutting down, which cannot be cancelled".to_owned());
    }
    let reused = survey.reused(pair.key, &object).into_iter();
    let sentences: Vec<_> = reused.map(|(_, sentence)| sentence).collect();
    (!sentences.is_empty()).then(|| sentences.join(", and "))
}

/// Notes why a value that is written back may not work, or not stay.
fn note_doubts(pair: Pair<'_>, survey: &Survey, notes: &mut Notes) {
    if let Some((label, KeyUse::Unknown)) = survey.key_use(pair) {
        let (label, needed) = encryption(label.as_deref());
        notes.check(pair, &format!("{label}, which no other object of its kind uses; every API server must have {needed}"));
    }
    if is_encrypted(pair) && resource_of(pair.key).ends_with(b"/services/specs") {
        notes.check(
            pair,
            "it is encrypted, so its address and ports may be in use",
        );
    }
    let Some(object) = pair.object() else {
        return;
    };
    if object.is_terminating() {
        notes.check(pair, "its deletion had already started, and will continue");
    }
    if survey.is_orphan(&object) {
        notes.check(
            pair,
            "its owner was not found; without one, it is deleted again",
        );
    }
    if let Some(problem) = survey.dependency_problem(pair.key, &object) {
        notes.check(pair, problem);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Namespace,
    Other,
    /// Its owners are unknown.
    Encrypted,
    /// A kubelet starts it at once, so its Secrets and network policies must exist.
    Pod,
}

/// Returns a sort key for each change. Owners come first, in case a garbage collector is running.
fn ranks(changes: &[Change<'_>]) -> Vec<(Stage, usize)> {
    let mut ranks = Vec::new();
    let mut positions = BTreeMap::new();
    let mut references = Vec::new();
    for (at, change) in changes.iter().enumerate() {
        let object = change.before.object();
        ranks.push((stage(change.before, object.as_ref()), 0));
        if let Some(object) = object {
            positions.extend(object.metadata("uid").map(|uid| (uid.to_owned(), at)));
            references.extend(object.owners("uid").map(|uid| (at, uid.to_owned())));
        }
    }
    // Nothing may precede its namespace.
    references.retain(|(at, _)| ranks[*at].0 != Stage::Namespace);
    for _ in 0..MAX_OWNER_DEPTH {
        for (at, uid) in &references {
            if let Some((stage, depth)) = positions.get(uid).map(|owner| ranks[*owner]) {
                ranks[*at] = ranks[*at].max((stage, depth + 1));
            }
        }
    }
    ranks
}

fn stage(pair: Pair<'_>, object: Option<&Object>) -> Stage {
    match object {
        Some(object) if object.is_core("Namespace") => Stage::Namespace,
        Some(object) if object.is_core("Pod") => Stage::Pod,
        _ if is_encrypted(pair) => Stage::Encrypted,
        _ => Stage::Other,
    }
}
