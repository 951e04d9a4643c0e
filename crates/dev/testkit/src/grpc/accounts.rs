//! Generator of random requests from several users whose permissions keep changing.

use std::time::Duration;

use api::authpb::permission::Type;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb as pb;
use bytes::Bytes;

use super::admin::Admin;
use super::generate::{Generator, KEYS};
use super::request::Request;
use primitives::Rng;

/// The credentials that a request carries.
#[derive(Clone, Debug)]
pub enum Caller {
    /// No credentials.
    Anonymous,
    /// A token that was issued to a user.
    User {
        /// The user's name.
        name: &'static str,
        /// Number of logins since the token was issued; 0 selects the latest token.
        age: usize,
        /// Whether to send the token as `authorization: Bearer …`, as JSON gateway clients do.
        bearer: bool,
    },
    /// A string that was never issued as a token.
    InvalidToken(&'static str),
}

/// The action of a step.
#[derive(Clone, Debug)]
pub enum Action {
    /// Authenticates, and stores the token for later steps.
    Login {
        /// The user.
        name: &'static str,
        /// The password, which may be wrong.
        password: String,
    },
    /// Sends a request.
    Send(Request),
    /// Opens another watch stream; later watchers are created on it.
    OpenStream,
    /// Restarts the server.
    Restart,
    /// Sleeps for this long.
    Pause(Duration),
}

/// One step of the comparison.
#[derive(Clone, Debug)]
pub struct Step {
    /// The credentials to use.
    pub caller: Caller,
    /// The action to perform.
    pub action: Action,
}

const USERS: [&str; 6] = ["root", "alice", "bob", "carol", "ghost", ""];
const ROLES: [&str; 6] = ["root", "r1", "r2", "r3", "nothing", ""];
const PASSWORD: &str = "pw";

/// Returns the first `count` steps for `seed`: the setup of users, roles and authentication,
/// followed by random steps.
pub fn generate(seed: u64, count: usize) -> Vec<Step> {
    let mut steps = set_up();
    let mut accounts = StepGenerator {
        rng: Rng::new(seed),
        requests: Generator::new(seed ^ 0x5eed),
    };
    while steps.len() < count {
        steps.push(accounts.step());
    }
    steps
}

impl Step {
    /// Creates a step that sends `request` without credentials.
    pub fn send(request: Request) -> Self {
        Self::act(Action::Send(request))
    }

    /// Creates a step that performs `action` without credentials.
    pub fn act(action: Action) -> Self {
        Self {
            caller: Caller::Anonymous,
            action,
        }
    }
}

const fn user(name: &'static str) -> Caller {
    Caller::User {
        name,
        age: 0,
        bearer: false,
    }
}

fn login(name: &'static str) -> Step {
    Step {
        caller: Caller::Anonymous,
        action: Action::Login {
            name,
            password: PASSWORD.into(),
        },
    }
}

fn add(name: &'static str, password: &str, options: Option<UserAddOptions>) -> Admin {
    Admin::UserAdd(pb::AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        options,
        hashed_password: String::new(),
    })
}

fn allow(role: &str, kind: Type, key: &'static [u8], end: &'static [u8]) -> Admin {
    Admin::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: role.into(),
        perm: Some(Permission {
            perm_type: kind as i32,
            key: Bytes::from_static(key),
            range_end: Bytes::from_static(end),
        }),
    })
}

fn set_up() -> Vec<Step> {
    let no_password = Some(UserAddOptions { no_password: true });
    let requests = [
        add("root", PASSWORD, None),
        Admin::UserGrantRole {
            user: "root",
            role: "root",
        },
        add("alice", PASSWORD, Some(UserAddOptions::default())),
        add("bob", PASSWORD, None),
        add("carol", "", no_password),
        Admin::RoleAdd("r1"),
        Admin::RoleAdd("r2"),
        allow("r1", Type::Readwrite, b"a", b"c"),
        allow("r1", Type::Read, b"k\x00", b""),
        allow("r2", Type::Read, b"b/", b"b0"),
        allow("r2", Type::Write, b"b/2", b"\x00"),
        Admin::UserGrantRole {
            user: "alice",
            role: "r1",
        },
        Admin::UserGrantRole {
            user: "bob",
            role: "r2",
        },
        Admin::AuthEnable,
    ];
    let mut steps: Vec<_> = requests
        .into_iter()
        .map(|request| Step {
            caller: Caller::Anonymous,
            action: Action::Send(Request::Admin(request)),
        })
        .collect();
    steps.extend(["root", "alice", "bob"].map(login));
    steps
}

struct StepGenerator {
    rng: Rng,
    requests: Generator,
}

impl StepGenerator {
    fn step(&mut self) -> Step {
        let (root, request) = match self.rng.below(1000) {
            0..90 => {
                let password = match self.rng.below(10) {
                    0 => "other".to_owned(),
                    1 => String::new(),
                    2 => "x".repeat(73),
                    _ => PASSWORD.to_owned(),
                };
                let name = self.name();
                return Step {
                    caller: self.caller(0),
                    action: Action::Login { name, password },
                };
            }
            90..100 => {
                return Step {
                    caller: self.caller(10),
                    action: Action::OpenStream,
                };
            }
            100..108 => {
                return Step {
                    caller: Caller::Anonymous,
                    action: Action::Restart,
                };
            }
            108..400 => (75, Request::Admin(self.auth_request())),
            400..500 => (50, Request::Admin(self.admin_request())),
            500..540 => (10, Request::WatchOnce(self.requests.watch())),
            _ => (15, self.requests.request()),
        };
        Step {
            caller: self.caller(root),
            action: Action::Send(request),
        }
    }

    /// Picks a caller, which is root with a probability of at least `root` percent.
    fn caller(&mut self, root: usize) -> Caller {
        if self.rng.chance(root) {
            return user("root");
        }
        match self.rng.below(20) {
            0 => Caller::Anonymous,
            1 => Caller::InvalidToken(self.rng.pick(&[
                "",
                "x",
                ".",
                "a.b",
                "Bearer",
                "abcdefghijklmnop.1",
                "abcdefghijklmnop.-1",
                "abcdefghijklmnop.99999999999999999999",
                "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6MTB9.",
            ])),
            _ => Caller::User {
                name: self.name(),
                age: if self.rng.chance(8) {
                    self.rng.below(3)
                } else {
                    0
                },
                bearer: self.rng.chance(20),
            },
        }
    }

    fn name(&mut self) -> &'static str {
        match self.rng.below(100) {
            0..3 => self.rng.pick(&USERS),
            3..25 => "root",
            25..60 => "alice",
            60..90 => "bob",
            _ => "carol",
        }
    }

    fn role(&mut self) -> &'static str {
        if self.rng.chance(80) {
            self.rng.pick(&["r1", "r2", "r3"])
        } else {
            self.rng.pick(&ROLES)
        }
    }

    /// Generates an auth administration request.
    fn auth_request(&mut self) -> Admin {
        match self.rng.below(100) {
            0..8 => self.user_add(),
            8..12 => Admin::UserGet(self.name()),
            12..15 => Admin::UserList,
            15..18 => Admin::UserDelete(self.rng.pick(&USERS)),
            18..22 => Admin::UserChangePassword {
                name: self.name(),
                password: self.password(),
            },
            22..36 => Admin::UserGrantRole {
                user: self.name(),
                role: self.role(),
            },
            36..40 => Admin::UserRevokeRole {
                name: self.name(),
                role: self.role(),
            },
            40..46 => Admin::RoleAdd(self.role()),
            46..50 => Admin::RoleGet(self.role()),
            50..53 => Admin::RoleList,
            53..55 => Admin::RoleDelete(self.role()),
            55..80 => self.grant(),
            80..88 => Admin::RoleRevokePermission(pb::AuthRoleRevokePermissionRequest {
                role: self.role().into(),
                key: self.permission_key(),
                range_end: self.permission_end(),
            }),
            88..91 => Admin::AuthStatus,
            91..97 => Admin::AuthEnable,
            _ => Admin::AuthDisable,
        }
    }

    fn password(&mut self) -> String {
        match self.rng.below(10) {
            0 => String::new(),
            1 => "other".to_owned(),
            2 => "x".repeat(73),
            _ => PASSWORD.to_owned(),
        }
    }

    fn user_add(&mut self) -> Admin {
        Admin::UserAdd(pb::AuthUserAddRequest {
            name: self.rng.pick(&USERS).into(),
            password: self.password(),
            options: self.rng.chance(40).then(|| UserAddOptions {
                no_password: self.rng.chance(50),
            }),
            hashed_password: if self.rng.chance(10) {
                self.rng.pick(&["!", "eA==", "x"]).into()
            } else {
                String::new()
            },
        })
    }

    fn grant(&mut self) -> Admin {
        let perm = Permission {
            perm_type: if self.rng.chance(5) {
                7
            } else {
                self.rng.pick(&[0, 1, 2])
            },
            key: self.permission_key(),
            range_end: self.permission_end(),
        };
        Admin::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
            name: self.role().into(),
            perm: (!self.rng.chance(3)).then_some(perm),
        })
    }

    fn permission_key(&mut self) -> Bytes {
        if self.rng.chance(3) {
            return Bytes::new();
        }
        Bytes::from_static(self.rng.pick(&KEYS))
    }

    fn permission_end(&mut self) -> Bytes {
        match self.rng.below(10) {
            0..3 => Bytes::new(),
            3..5 => Bytes::from_static(b"\x00"),
            _ => Bytes::from_static(self.rng.pick(&KEYS)),
        }
    }

    /// Generates a membership, maintenance, lock or election request that a single-member cluster
    /// can serve repeatedly.
    fn admin_request(&mut self) -> Admin {
        let key = Bytes::from_static(self.rng.pick(&KEYS));
        let lease = self.rng.pick(&[1, 2, 3, 77]);
        match self.rng.below(20) {
            0 => Admin::MemberAdd(self.urls()),
            1 | 2 => Admin::MemberRemove(99),
            3 | 4 => Admin::MemberUpdate(99, self.urls()),
            5 | 6 => Admin::MemberPromote(99),
            7..10 => Admin::Alarm(self.rng.pick(&[0, 1, 2, 2]), self.rng.pick(&[0, 1, 1, 2])),
            10 => Admin::Hash,
            11 => Admin::Defragment,
            12 => Admin::MoveLeader(5),
            13 => Admin::Snapshot,
            // The name includes the lease ID, so that no request blocks on a held lock.
            14 | 15 => Admin::Lock {
                name: [&key[..], format!("{lease}").as_bytes()].concat().into(),
                lease,
            },
            16 => Admin::Unlock(key),
            17 => Admin::Campaign {
                name: [&key[..], format!("{lease}").as_bytes()].concat().into(),
                lease,
            },
            18 => Admin::Leader(key),
            _ => Admin::Resign(key),
        }
    }

    /// Picks peer URLs that `MemberAdd` rejects. Adding a member would cost the cluster its quorum.
    fn urls(&mut self) -> Vec<String> {
        self.rng.pick(&[
            Vec::new(),
            vec![String::new()],
            vec!["127.0.0.1:2380".to_owned()],
            vec!["http://127.0.0.1:2380".to_owned()],
        ])
    }
}
