//! What this server can do beyond etcd.

use crate::{Flag, Kind, Section};

pub(super) static FLAGS: &[Flag] = &[
    own(
        "act-as-release",
        Kind::Text,
        "",
        "Be a member of this minor release ('3.6') for clients, other members and data on disk.\n\
         Empty means the newest.",
    ),
    own(
        "auto-promote-learners",
        Kind::Bool,
        "false",
        "Give learners a vote as soon as they have caught up. The leader's setting counts.",
    ),
    own(
        "integrity-report-only",
        Kind::Bool,
        "false",
        "Only report corruption, divergence and an incomplete log: serve what is stored, as etcd does, and never repair, quarantine or stop this member.",
    ),
];

const fn own(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    Flag::new(Section::Own, name, kind, default, help)
}
