//! Tests of the manual: its command blocks run as printed, and its links resolve.
//!
//! # Command blocks
//!
//! Each page in the list below runs in one `bash`, in a temporary directory, against the built
//! binaries. To add a page, add a line to the list. Only `console` blocks run; use `sh` for
//! commands that need systemd or several hosts. `migration` and `patroni` run those of the
//! migration on simulated hosts, and `trial` runs its page's `console` blocks beside real etcd.
//!
//! * A command starts with `$ `. It continues after a trailing `\` or `|`, up to the end of a
//!   `<<'END'` here-document, or from a trailing `{` up to a line that holds only `}`.
//! * The lines up to the next command are its standard output and standard error, without the info
//!   and warning logs of `etcdctl` and `etcdutl`. Exit codes are not compared.
//! * A last output line `^C` interrupts the command once it has printed the lines before it.
//! * `<!-- setup: PAGE#ANCHOR -->` runs the blocks of that section at this point.
//! * `<!-- varies: WORD… -->` lets these words in the next block's output match any word.
//!
//! # Values that change from run to run
//!
//! * Pages use ports 2379 and 2380, on one loopback address per member. The test replaces both with
//!   reserved ports, also where a command relies on the defaults.
//! * A word of 15 or 16 hexadecimal digits is an ID. Its first appearance in an output binds it to
//!   the actual ID, which later outputs must repeat and later commands receive.
//! * Any duration matches a duration, and any size a size. Spacing and table borders are ignored.
//! * Members are listed in the order of their IDs or responses. Line order is therefore ignored for
//!   `member list`, `alarm` and `endpoint`, and so is the order within `ETCD_INITIAL_CLUSTER`.
//!
//! # Waiting
//!
//! Pages contain no `sleep`. A read-only command is repeated until its output matches, so follow
//! the start of a member with `etcdctl endpoint health`. Any other command is repeated only while
//! the cluster rejects it as premature. After `member add` and changes of permissions, the test
//! waits until all endpoints have applied them. If an election or a timeout leaves the outcome of a
//! write unknown, the whole page starts again. `run.rs` lists these commands and errors.

mod checklist;
mod hosts;
mod links;
mod markdown;
mod migration;
mod output;
mod page;
mod patroni;
pub(crate) mod printed;
mod run;
pub(crate) mod shell;
mod trial;

macro_rules! pages {
    ($($name:ident: $path:literal,)*) => {$(
        #[test]
        fn $name() {
            run::page($path);
        }
    )*};
}

pages! {
    getting_started: "docs/getting-started.md",
    tour: "docs/tour.md",
    audit: "docs/operating/audit.md",
    auth_file: "docs/operating/auth-file.md",
    backup_restore: "docs/operating/backup-restore.md",
    corruption: "docs/operating/corruption.md",
    recover_deleted_keys: "docs/recovering/deleted-keys.md",
    recover_member: "docs/recovering/member.md",
    recover_quorum: "docs/recovering/quorum.md",
    recover_quorum_with_silent_members: "crates/dev/testkit/tests/e2e/tooling/manual/silent-quorum.md",
    recover_point_in_time: "docs/recovering/point-in-time.md",
    recover_snapshot: "docs/recovering/snapshot.md",
    recover_nospace: "docs/recovering/nospace.md",
    maintenance: "docs/operating/maintenance.md",
    prefix_limits: "docs/operating/prefix-limits.md",
    membership: "docs/operating/membership.md",
    security: "docs/operating/security.md",
    upgrade_downgrade: "docs/operating/upgrade-downgrade.md",
}
