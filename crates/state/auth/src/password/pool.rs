//! Thread pool for bcrypt.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

use aws_lc_rs::hmac;
use primitives::{Condvar, Mutex};

use super::cache::{Fingerprint, VerifiedCache};
use super::hash::{self, Cost, HashError};
use super::turns::Turns;
use crate::permissions::PasswordCheck;

/// Configuration of a [`PasswordPool`]. It omits `Debug` so that the key cannot end up in a log.
#[derive(Clone)]
pub struct PoolConfig {
    /// Number of hashing threads.
    pub threads: usize,
    /// Maximum number of queued jobs.
    pub queue: usize,
    /// Maximum number of new passwords among the queued jobs. Their callers hold requests with any
    /// name, whereas a login waits only for an existing user.
    pub hashes: usize,
    /// Maximum number of cached verified passwords; 0 disables the cache.
    pub cache_capacity: usize,
    /// `--bcrypt-cost`.
    pub cost: Cost,
    /// The HMAC key for cache fingerprints, random for each process. Without it the cache reveals
    /// nothing.
    pub key: [u8; 32],
}

impl PoolConfig {
    /// Returns the defaults for a machine with `cores` cores: half of them hash, and at least one.
    pub fn new(cores: usize, cost: Cost, key: [u8; 32]) -> Self {
        Self {
            threads: (cores / 2).max(1),
            queue: 8192,
            hashes: 256,
            cache_capacity: 1024,
            cost,
            key,
        }
    }
}

/// A caller's interest in a result. A queued job is discarded once no caller is interested.
#[derive(Debug, Default)]
#[must_use]
pub struct Interest(Arc<()>);

/// The receiver of a job's result.
struct Callback<T> {
    interest: Weak<()>,
    done: Box<dyn FnOnce(T) + Send>,
}

impl<T> Callback<T> {
    fn new(interest: &Interest, done: impl FnOnce(T) + Send + 'static) -> Self {
        Self {
            interest: Arc::downgrade(&interest.0),
            done: Box::new(done),
        }
    }

    fn is_wanted(&self) -> bool {
        self.interest.strong_count() > 0
    }
}

enum Job {
    Check {
        id: Fingerprint,
        check: PasswordCheck,
        password: String,
        callback: Callback<bool>,
    },
    Hash {
        password: String,
        salt: [u8; 16],
        callback: Callback<Result<String, HashError>>,
    },
}

impl Job {
    fn is_abandoned(&self) -> bool {
        match self {
            Self::Check { callback, .. } => !callback.is_wanted(),
            Self::Hash { callback, .. } => !callback.is_wanted(),
        }
    }

    fn checks(&self, fingerprint: &Fingerprint) -> bool {
        matches!(self, Self::Check { id, .. } if id == fingerprint)
    }
}

/// A group of jobs that takes turns with others. No single level identifies a client: one client
/// may open many connections, and a proxy carries many users on one.
#[derive(Clone, PartialEq)]
enum Group {
    NewPasswords,
    Host(Option<IpAddr>),
    User(Arc<str>),
    Port(Option<u16>),
}

struct State {
    jobs: Turns<Group, Job>,
    verified: VerifiedCache,
    stopping: bool,
}

impl State {
    /// Discards the queued jobs of callers that have left.
    fn discard_abandoned(&mut self) {
        self.jobs.extract(&Job::is_abandoned);
    }
}

struct PoolInner {
    config: PoolConfig,
    key: hmac::Key,
    state: Mutex<State>,
    work: Condvar,
}

/// Runs bcrypt on dedicated threads, so that it blocks no other work.
///
/// A verified password is cached, as a keyed hash, until users, roles or permissions change.
/// Clients take turns, and a check also completes the identical ones in the queue. When the queue
/// is full, the client with the most jobs loses its newest. That job's callback is dropped without
/// being called, as all are when the pool is dropped.
pub struct PasswordPool {
    inner: Arc<PoolInner>,
    threads: Vec<JoinHandle<()>>,
}

impl PasswordPool {
    /// Starts the threads.
    pub fn start(config: PoolConfig) -> std::io::Result<Self> {
        let inner = Arc::new(PoolInner {
            key: hmac::Key::new(hmac::HMAC_SHA256, &config.key),
            state: Mutex::new(State {
                jobs: Turns::new(),
                verified: VerifiedCache::new(config.cache_capacity),
                stopping: false,
            }),
            work: Condvar::new(),
            config,
        });
        let mut pool = Self {
            inner,
            threads: Vec::new(),
        };
        for number in 0..pool.inner.config.threads.max(1) {
            let inner = Arc::clone(&pool.inner);
            let name = format!("passwords-{number}");
            pool.threads
                .push(threads::spawn(name, move || inner.work())?);
        }
        Ok(pool)
    }

    /// Verifies a password and passes the result to `done`: immediately if the password is cached,
    /// and otherwise on a pool thread, where `done` must not block. Returns `TooManyRequests` if
    /// the queue has no room for `client`.
    pub fn check(
        &self,
        client: Option<SocketAddr>,
        check: PasswordCheck,
        password: &str,
        done: impl FnOnce(bool) + Send + 'static,
    ) -> Result<Interest, api::Error> {
        let interest = Interest::default();
        let password = hash::significant_part(password);
        let id = self.inner.fingerprint(&check, password);
        let mut state = self.inner.state.lock();
        if state.verified.contains(check.revision, &id) {
            drop(state);
            done(true);
            return Ok(interest);
        }
        let path = [
            Group::Host(client.map(|address| address.ip())),
            Group::User(Arc::clone(&check.username)),
            Group::Port(client.map(|address| address.port())),
        ];
        let job = Job::Check {
            id,
            check,
            password: password.to_owned(),
            callback: Callback::new(&interest, done),
        };
        self.inner.push(&mut state, &path, job, interest)
    }

    /// Hashes a new password and passes the hash to `done` on a pool thread, where `done` must not
    /// block. A password that is too long fails immediately. If the pool is full, drops `done` and
    /// returns `TooManyRequests`.
    pub fn hash(
        &self,
        password: String,
        salt: [u8; 16],
        done: impl FnOnce(Result<String, HashError>) + Send + 'static,
    ) -> Result<Interest, api::Error> {
        let interest = Interest::default();
        if password.len() > hash::MAX_PASSWORD_BYTES {
            done(Err(HashError::TooLong));
            return Ok(interest);
        }
        let job = Job::Hash {
            password,
            salt,
            callback: Callback::new(&interest, done),
        };
        let mut state = self.inner.state.lock();
        state.discard_abandoned();
        if state.jobs.len_of(&Group::NewPasswords) >= self.inner.config.hashes {
            return Err(api::Error::TooManyRequests);
        }
        self.inner
            .push(&mut state, &[Group::NewPasswords], job, interest)
    }

    /// Returns the number of queued jobs.
    pub fn queued(&self) -> usize {
        self.inner.state.lock().jobs.len()
    }
}

impl Drop for PasswordPool {
    fn drop(&mut self) {
        self.inner.state.lock().stopping = true;
        self.inner.work.notify_all();
        for thread in self.threads.drain(..) {
            // Joining fails only after a panic, which was already reported.
            let _ = thread.join();
        }
    }
}

impl PoolInner {
    fn push(
        &self,
        state: &mut State,
        path: &[Group],
        job: Job,
        interest: Interest,
    ) -> Result<Interest, api::Error> {
        if state.jobs.len() >= self.config.queue {
            state.discard_abandoned();
        }
        state.jobs.push(path, job);
        if state.jobs.len() > self.config.queue {
            state.jobs.evict();
        }
        // Only the job's callback refers to the interest.
        let is_evicted = Arc::weak_count(&interest.0) == 0;
        if is_evicted {
            return Err(api::Error::TooManyRequests);
        }
        self.work.notify_one();
        Ok(interest)
    }

    fn fingerprint(&self, check: &PasswordCheck, password: &str) -> Fingerprint {
        let mut context = hmac::Context::with_key(&self.key);
        for part in [check.username.as_bytes(), &check.hash] {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.update(password.as_bytes());
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(context.sign().as_ref());
        fingerprint
    }

    fn work(&self) {
        while let Some(job) = self.next() {
            match job {
                Job::Check {
                    id,
                    check,
                    password,
                    callback,
                } => {
                    let matches = hash::verify(&password, &check.hash);
                    let mut state = self.state.lock();
                    if matches {
                        state.verified.insert(check.revision, id);
                    }
                    let identical = state.jobs.extract(&|job| job.checks(&id));
                    drop(state);
                    (callback.done)(matches);
                    for job in identical {
                        if let Job::Check { callback, .. } = job {
                            (callback.done)(matches);
                        }
                    }
                }
                Job::Hash {
                    password,
                    salt,
                    callback,
                } => {
                    (callback.done)(hash::hash(&password, self.config.cost, salt));
                }
            }
        }
    }

    /// Blocks until a job is available. Returns `None` when the pool is stopping.
    fn next(&self) -> Option<Job> {
        let mut state = self.state.lock();
        loop {
            if state.stopping {
                return None;
            }
            state.discard_abandoned();
            match state.jobs.pop() {
                Some(job) => return Some(job),
                None => {
                    state = self.work.wait(state);
                }
            }
        }
    }
}
