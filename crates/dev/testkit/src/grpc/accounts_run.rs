//! Differential runner for the multi-user steps of [`super::accounts`].

use std::collections::HashMap;
use std::path::Path;

use api::etcdserverpb as pb;

use super::accounts::{Action, Caller, Step, generate};
use super::clients::{Clients, Credentials};
use super::normalize::{self, RenderedResponse};
use super::run::{Mismatch, histories, shrink};
use super::watcher::WatchLog;
use crate::server::Server;

/// Number of steps between two comparisons of the watch histories.
const STEPS_PER_CHECKPOINT: usize = 60;

/// A server and the tokens that it has issued.
struct Side {
    server: Server,
    clients: Clients,
    tokens: HashMap<&'static str, Vec<String>>,
    watch: WatchLog,
}

impl Side {
    async fn start(binary: &Path, args: &[String]) -> Self {
        let binary = binary.to_path_buf();
        let args = args.to_vec();
        let start = move || {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            Server::builder(binary)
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

    /// Returns clients that send the credentials of `caller`.
    fn clients_for(&self, caller: &Caller) -> Clients {
        self.clients.with(match caller {
            Caller::Anonymous => Credentials::default(),
            Caller::InvalidToken(text) => Credentials::token(text),
            Caller::User { name, age, bearer } => {
                let tokens = self.tokens.get(name).map_or(&[][..], Vec::as_slice);
                let token = tokens.iter().rev().nth(*age);
                // A user that has not logged in sends an invalid token.
                let token = token.map_or("none", String::as_str);
                if *bearer {
                    Credentials::bearer(token)
                } else {
                    Credentials::token(token)
                }
            }
        })
    }

    async fn execute(&mut self, step: &Step) -> RenderedResponse {
        let mut clients = self.clients_for(&step.caller);
        match &step.action {
            Action::Send(request) => request.send(&mut clients, &mut self.watch).await,
            Action::OpenStream => {
                self.watch = WatchLog::open(&clients);
                RenderedResponse(String::new())
            }
            Action::Restart => self.restart(),
            Action::Pause(time) => {
                tokio::time::sleep(*time).await;
                RenderedResponse(String::new())
            }
            Action::Login { name, password } => {
                let request = pb::AuthenticateRequest {
                    name: (*name).to_owned(),
                    password: password.clone(),
                };
                match clients.auth.authenticate(request).await {
                    Err(status) => RenderedResponse::error(&status),
                    Ok(response) => {
                        let mut response = response.into_inner();
                        let token = std::mem::take(&mut response.token);
                        self.tokens.entry(name).or_default().push(token);
                        normalize::header(&mut response.header);
                        RenderedResponse::of(&response)
                    }
                }
            }
        }
    }

    fn restart(&mut self) -> RenderedResponse {
        self.watch.close();
        let restart = || {
            // A graceful shutdown commits everything to the database, so the restart replays
            // nothing.
            self.server.stop();
            self.server.restart()
        };
        tokio::task::block_in_place(restart).unwrap_or_else(|error| panic!("{error}"));
        self.clients = Clients::new(&self.server.url());
        self.watch = WatchLog::open(&self.clients);
        RenderedResponse(String::new())
    }
}

/// Runs `count` random steps against two fresh servers started with `args`. Returns the first
/// mismatch, shrunk.
///
/// Requires a multi-threaded runtime.
pub async fn run_accounts(
    left: &Path,
    right: &Path,
    args: &[String],
    seed: u64,
    count: usize,
) -> Option<Box<Mismatch<Step>>> {
    run_steps(left, right, args, &generate(seed, count)).await
}

/// Like [`run_accounts`], but runs a given list of steps.
pub async fn run_steps(
    left: &Path,
    right: &Path,
    args: &[String],
    steps: &[Step],
) -> Option<Box<Mismatch<Step>>> {
    let found = compare_steps(left, right, args, steps).await?;
    Some(
        shrink(found, async |steps: &[Step]| {
            compare_steps(left, right, args, steps).await
        })
        .await,
    )
}

async fn compare_steps(
    left: &Path,
    right: &Path,
    args: &[String],
    steps: &[Step],
) -> Option<Box<Mismatch<Step>>> {
    let (mut left, mut right) = tokio::join!(Side::start(left, args), Side::start(right, args));
    for (index, step) in steps.iter().enumerate() {
        let checkpoint = (index + 1) % STEPS_PER_CHECKPOINT == 0
            || index + 1 == steps.len()
            || matches!(step.action, Action::OpenStream | Action::Restart);
        let mut pair = (
            RenderedResponse(String::new()),
            RenderedResponse(String::new()),
        );
        if checkpoint {
            pair = histories(&left.watch, &right.watch).await;
        }
        if pair.0 == pair.1 {
            pair = tokio::join!(left.execute(step), right.execute(step));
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
