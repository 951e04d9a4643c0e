//! The seed: the content of `--initial-auth-file`.
//!
//! The file and its password files may be pipes. A pipe's writer can come late, and after the first
//! start it may never come again, so a thread reads the seed and only those who need it wait.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::etcdserverpb as pb;
use auth::AuthOp;
use auth_file::{Accounts, AuthFile, Error, ROOT};

/// The content of a file or what is wrong with the file, once it has been read.
#[derive(Clone, Default)]
pub struct Seed(Arc<OnceLock<Result<Content, Error>>>);

impl Seed {
    pub(crate) fn get(&self) -> Option<&Result<Content, Error>> {
        self.0.get()
    }

    fn fill(&self, path: &Path) {
        self.0
            .get_or_init(|| Content::new(&AuthFile::read(path)?, path));
    }
}

/// Reads the file and its passwords on the calling thread.
pub fn read(path: &Path) -> Seed {
    let seed = Seed::default();
    seed.fill(path);
    seed
}

/// A seed that a thread is reading.
pub struct Reading {
    /// The seed, which is complete when the thread ends.
    pub seed: Seed,
    /// Disconnects when the thread ends.
    ended: Receiver<()>,
}

impl Reading {
    /// Starts to read the file and its passwords.
    pub fn start(path: PathBuf) -> io::Result<Self> {
        let seed = Seed::default();
        let filled = seed.clone();
        let (running, ended) = mpsc::channel();
        let subscriber = tracing::dispatcher::get_default(Clone::clone);
        // Not `threads::spawn`: a server waits for the threads of its group.
        let thread = std::thread::Builder::new().name("auth-file".to_owned());
        thread.spawn(move || {
            tracing::dispatcher::with_default(&subscriber, || filled.fill(&path));
            drop(running);
        })?;
        Ok(Self { seed, ended })
    }

    /// Returns whether the file is valid, or `None` if it has not been read after `timeout`.
    pub fn wait(&self, timeout: Duration) -> Option<Result<(), &Error>> {
        let _ = self.ended.recv_timeout(timeout);
        self.seed.get().map(|read| read.as_ref().map(|_| ()))
    }
}

/// Logs that the file has not been read yet.
pub fn log_unread() {
    tracing::warn!(
        hint = "if it or a password file is a named pipe, write to the pipe and close it; only a cluster without users waits for that",
        "still reading --initial-auth-file"
    );
}

/// The users and roles of a file.
pub(crate) struct Content {
    /// The requests that create them.
    requests: Vec<AuthOp>,
    /// The file, if it can be read again.
    path: Option<PathBuf>,
}

impl Content {
    fn new(file: &AuthFile, path: &Path) -> Result<Self, Error> {
        for error in &file.warnings {
            tracing::warn!(%error, "possible mistake in --initial-auth-file");
        }
        file.require_root()?;
        let root_role = AuthOp::RoleAdd(pb::AuthRoleAddRequest { name: ROOT.into() });
        let changes = file.plan(&Accounts::default())?.into_iter().map(|it| it.op);
        Ok(Self {
            requests: std::iter::once(root_role).chain(changes).collect(),
            path: file.is_rereadable.then(|| path.to_owned()),
        })
    }

    pub fn has_user_without_password(&self) -> bool {
        let lacks_password =
            |op: &AuthOp| matches!(op, AuthOp::UserAdd(it) if it.password.is_empty());
        self.requests.iter().any(lacks_password)
    }

    /// Returns the requests for what the file holds now. A member can wait long for its peers, and
    /// the passwords may be changed meanwhile.
    pub fn current_requests(&self) -> Vec<AuthOp> {
        let read_again = |path| Self::new(&AuthFile::read_again(path)?, path);
        match self.path.as_deref().map(read_again) {
            Some(Ok(current)) => return current.requests,
            Some(Err(error)) => tracing::warn!(
                %error,
                "failed to read --initial-auth-file again; using its content from this member's start"
            ),
            None => {}
        }
        self.requests.clone()
    }
}
