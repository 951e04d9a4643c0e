//! Authentication: members seed their cluster from `--initial-auth-file`, and some clients lack permissions.
//!
//! Clients are identified as by a certificate's common name. Passwords are left out, because their
//! hashes are computed on real threads.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use api::etcdserverpb as pb;
use auth::AuthOp;
use member::Member;
use member_api::{Auth as _, Caller, Kv as _};

use crate::clients::Outcome;
use crate::node::{Flags, Process};
use crate::script::{Action, InjectedBug, Script};
use crate::world::World;

/// The user of the ordinary clients, and the role that may read and write all keys.
const APP: &str = "app";
/// Number of users who have that role until a script revokes it. Their numbers start at 1.
pub(crate) const GUEST_COUNT: u64 = 3;
/// Number of different files. Each has one user that the others lack.
const FILE_COUNT: usize = 3;

/// The state of a run with authentication.
pub(crate) struct Access {
    /// Bit `n` is set if member `n` lacks the flag.
    without_flag: u64,
    files_differ: bool,
    /// Some member has applied the entry that enables authentication.
    is_enabled: bool,
    /// The guests whose loss of the role was acknowledged.
    revoked: BTreeSet<u64>,
}

/// The result of a request by an anonymous client or a guest.
#[derive(Debug)]
pub enum Verdict {
    /// The member refused it for its credentials.
    Denied,
    /// The member served it, and was allowed to.
    Served,
    /// The member served it, although it was not allowed to.
    Breached,
}

impl Access {
    pub fn of(script: &Script) -> Option<Self> {
        let mut steps = script.steps.iter();
        let step = steps.find(|step| step.action == Action::InitialAuth)?;
        Some(Self {
            without_flag: step.a,
            files_differ: step.b == 1,
            is_enabled: false,
            revoked: BTreeSet::new(),
        })
    }

    fn has_flag(&self, member: usize) -> bool {
        self.without_flag >> member & 1 == 0
    }
}

fn guest(number: u64) -> String {
    format!("guest{number}")
}

/// The name sorts first, so that an interrupted seeding has most likely added this user.
fn own_user(file: usize) -> String {
    format!("admin{file}")
}

fn auth_file(file: usize) -> String {
    let mut text = "users:\n  - {name: root, no-password: true, roles: [root]}\n".to_owned();
    let guests = (1..=GUEST_COUNT).map(guest);
    for name in guests.chain([APP.to_owned(), own_user(file)]) {
        let _ = writeln!(
            text,
            "  - {{name: {name}, no-password: true, roles: [{APP}]}}"
        );
    }
    let permission = "{access: readwrite, prefix: ''}";
    text + &format!("roles:\n  - {{name: {APP}, permissions: [{permission}]}}\n")
}

/// Returns whether the entries that a process has applied enable authentication.
pub(crate) fn has_auth(process: &Process) -> bool {
    process.member.auth_view().enabled()
}

/// Sends a request that changes no key. Returns whether the response shows any key.
async fn probe(member: &Member, caller: &Caller, kind: u64) -> Result<bool, api::Error> {
    let is_write = kind == 0;
    let serializable = kind == 1;
    if is_write {
        let request = pb::DeleteRangeRequest {
            key: "absent".into(),
            ..Default::default()
        };
        return member.delete_range(caller, request).await.map(|_| false);
    }
    let request = pb::RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        serializable,
        ..Default::default()
    };
    Ok(!member.range(caller, request).await?.kvs.is_empty())
}

impl World {
    /// Returns the credentials of the ordinary clients.
    pub(crate) fn client(&self) -> Caller {
        self.caller(APP)
    }

    /// Returns the credentials of the operators.
    pub(crate) fn operator(&self) -> Caller {
        self.caller("root")
    }

    fn caller(&self, user: &str) -> Caller {
        match self.access {
            Some(_) => Caller::CommonName(user.into()),
            None => Caller::Anonymous,
        }
    }

    /// Gives a starting member its file, if it has the flag.
    pub(crate) fn add_auth_file(&self, member: usize, flags: &mut Flags) {
        let Some(access) = self.access.as_ref().filter(|it| it.has_flag(member)) else {
            return;
        };
        if self.injected_bug == InjectedBug::Seeds && member == 1 {
            return;
        }
        let file = usize::from(access.files_differ) * member % FILE_COUNT;
        let path = self.dir.join(format!("auth{file}.yaml"));
        std::fs::write(&path, auth_file(file)).expect("the directory of the run");
        flags.add(&format!("--initial-auth-file={}", path.display()));
    }

    /// Checks that no client comes before the seeding, and that the users are those of one file.
    pub(crate) fn check_seeding(&mut self, member: usize) {
        let (Some(access), Some(process)) = (&mut self.access, &self.hosts[member].process) else {
            return;
        };
        let problem = if has_auth(process) {
            access.is_enabled = true;
            let users = process.member.auth_view().permissions();
            let files = (0..FILE_COUNT).filter(|file| users.has_user(&own_user(*file)));
            let is_one_file = files.count() == 1 && users.has_user(APP);
            (!is_one_file).then_some("has enabled authentication without the users of one file")
        } else {
            let is_early = process.serves && access.has_flag(member);
            is_early.then_some("serves clients before authentication is enabled")
        };
        if let Some(problem) = problem {
            self.oracle
                .report_violation(format!("member {member} {problem}"));
        }
    }

    /// Returns whether the seeding has ended on all running members.
    pub(crate) fn is_seeded(&self) -> bool {
        let is_seeded = |process: &Process| {
            let users = process.member.auth_view().permissions();
            users.enabled() && !users.has_user(auth_file::SEEDING_USER)
        };
        self.access.is_none() || self.running().all(|(_, process)| is_seeded(process))
    }

    /// Takes the role from a guest for good.
    pub(crate) fn send_revocation(&mut self, member: usize, number: u64) {
        let caller = self.operator();
        let Some(process) = self.serving(member) else {
            return;
        };
        let op = AuthOp::UserRevokeRole(pb::AuthUserRevokeRoleRequest {
            name: guest(number),
            role: APP.to_owned(),
        });
        process.request(|member| async move {
            let result = member.auth(&caller, op).await;
            result.ok().map(|_| Outcome::Revoked(number))
        });
        self.settle(member);
    }

    pub(crate) fn record_revocation(&mut self, number: u64) {
        if let Some(access) = &mut self.access {
            access.revoked.insert(number);
        }
    }

    /// Sends the request of an [`Action::Intrude`], also to a member that other clients still avoid.
    pub(crate) fn send_intrusion(&mut self, member: usize, number: u64, kind: u64) {
        if !self.is_awake(member) {
            return;
        }
        let Some(access) = self.access.as_ref() else {
            return;
        };
        let (caller, lacks_right) = match number {
            0 => (Caller::Anonymous, access.is_enabled),
            _ => (
                self.caller(&guest(number)),
                access.revoked.contains(&number),
            ),
        };
        let Some(process) = self.hosts[member].enter(self.now).filter(|it| it.serves) else {
            return;
        };
        process.request(|member| async move {
            let verdict = match probe(&member, &caller, kind).await {
                // A serializable read may use older permissions, but all keys are newer than the seeding.
                Ok(shows_keys) if lacks_right && kind != 1 || shows_keys && number == 0 => {
                    Verdict::Breached
                }
                Ok(_) => Verdict::Served,
                Err(api::Error::UserEmpty | api::Error::PermissionDenied) => Verdict::Denied,
                Err(_) => return None,
            };
            Some(Outcome::Judged(number, verdict))
        });
        self.settle(member);
    }

    pub(crate) fn record_verdict(&mut self, member: usize, number: u64, verdict: &Verdict) {
        let counts = &mut self.report.calls;
        match verdict {
            Verdict::Denied if number == 0 => counts.denied_anonymous += 1,
            Verdict::Denied => counts.denied_guests += 1,
            Verdict::Served => counts.served_guests += usize::from(number > 0),
            Verdict::Breached => self.oracle.report_violation(format!(
                "member {member} serves intruder {number}, who lacks the permission"
            )),
        }
    }
}
