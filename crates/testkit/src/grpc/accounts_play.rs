//! Plays steps of several users to two servers; see [`super::accounts`].

use std::collections::HashMap;
use std::path::Path;

use api::etcdserverpb as pb;

use super::accounts::{Action, Step, Who, generate};
use super::answer::{self, Answer};
use super::clients::{Clients, Credentials};
use super::run::{Mismatch, histories, shrink};
use super::watcher::WatchLog;
use crate::server::Server;

/// Steps between two looks at what the watchers saw.
const CHECKPOINT: usize = 60;

/// A server, and what it gave to whom.
struct Side {
    server: Server,
    clients: Clients,
    tokens: HashMap<&'static str, Vec<String>>,
    watch: WatchLog,
}

impl Side {
    async fn start(program: &Path, args: &[String]) -> Self {
        let (program, args) = (program.to_path_buf(), args.to_vec());
        let start = move || {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            Server::builder(program)
                .arg("--bcrypt-cost=4")
                .args(&args)
                .start()
                .inspect(Server::wait_storage_version)
                .unwrap_or_else(|error| panic!("{error}"))
        };
        let server = tokio::task::spawn_blocking(start)
            .await
            .expect("the server starts");
        let clients = Clients::new(&server.url());
        Self {
            watch: WatchLog::open(&clients),
            clients,
            server,
            tokens: HashMap::new(),
        }
    }

    /// The clients of somebody.
    fn of(&self, who: &Who) -> Clients {
        self.clients.with(match who {
            Who::Nobody => Credentials::default(),
            Who::Invented(text) => Credentials::token(text),
            Who::User { name, age, bearer } => {
                let tokens = self.tokens.get(name).map_or(&[][..], Vec::as_slice);
                let token = tokens.iter().rev().nth(*age);
                // Who never logged in has no better one.
                let token = token.map_or("none", String::as_str);
                if *bearer {
                    Credentials::bearer(token)
                } else {
                    Credentials::token(token)
                }
            }
        })
    }

    async fn play(&mut self, step: &Step) -> Answer {
        let mut clients = self.of(&step.who);
        match &step.action {
            Action::Send(request) => request.send(&mut clients, &mut self.watch).await,
            Action::OpenStream => {
                self.watch = WatchLog::open(&clients);
                Answer(String::new())
            }
            Action::Restart => self.restart(),
            Action::Pause(time) => {
                tokio::time::sleep(*time).await;
                Answer(String::new())
            }
            Action::Login { name, password } => {
                let request = pb::AuthenticateRequest {
                    name: (*name).to_owned(),
                    password: password.clone(),
                };
                match clients.auth.authenticate(request).await {
                    Err(status) => Answer::error(&status),
                    Ok(response) => {
                        let mut response = response.into_inner();
                        let token = std::mem::take(&mut response.token);
                        self.tokens.entry(name).or_default().push(token);
                        answer::header(&mut response.header);
                        Answer::of(&response)
                    }
                }
            }
        }
    }

    fn restart(&mut self) -> Answer {
        let again = || {
            // After a clean end everything is in the database file, so that the start replays nothing.
            self.server.stop();
            self.server.restart()
        };
        tokio::task::block_in_place(again).unwrap_or_else(|error| panic!("{error}"));
        self.clients = Clients::new(&self.server.url());
        self.watch = WatchLog::open(&self.clients);
        Answer(String::new())
    }
}

/// Plays `count` steps of a seed to fresh servers that are started with these flags. A mismatch comes out shortened.
/// Needs a runtime of several threads.
pub async fn run_accounts(
    left: &Path,
    right: &Path,
    args: &[String],
    seed: u64,
    count: usize,
) -> Option<Box<Mismatch<Step>>> {
    run_steps(left, right, args, &generate(seed, count)).await
}

/// The same with steps that somebody wrote down.
pub async fn run_steps(
    left: &Path,
    right: &Path,
    args: &[String],
    steps: &[Step],
) -> Option<Box<Mismatch<Step>>> {
    let found = play(left, right, args, steps).await?;
    Some(
        shrink(found, async |steps: &[Step]| {
            play(left, right, args, steps).await
        })
        .await,
    )
}

async fn play(
    left: &Path,
    right: &Path,
    args: &[String],
    steps: &[Step],
) -> Option<Box<Mismatch<Step>>> {
    let (mut left, mut right) = tokio::join!(Side::start(left, args), Side::start(right, args));
    for (index, step) in steps.iter().enumerate() {
        let checkpoint = (index + 1) % CHECKPOINT == 0
            || index + 1 == steps.len()
            || matches!(step.action, Action::OpenStream | Action::Restart);
        let mut pair = (Answer(String::new()), Answer(String::new()));
        if checkpoint {
            pair = histories(&left.watch, &right.watch).await;
        }
        if pair.0 == pair.1 {
            pair = tokio::join!(left.play(step), right.play(step));
        }
        if let Some(line) = pair.0.first_difference(&pair.1) {
            return Some(Box::new(Mismatch {
                requests: steps[..=index].to_vec(),
                line,
                left: pair.0,
                right: pair.1,
            }));
        }
    }
    None
}
