//! A store whose calls can be abandoned. A file system can hang for good, as NFS does, and a member
//! must still be able to stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use primitives::Mutex;

use super::{Cancel, Child, Object, Store};
use crate::{Error, Id};

/// How often a waiting call checks for cancellation.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A call fails after this long without activity. It exceeds the timeouts of S3, which have better
/// messages.
const INACTIVITY_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs each call of a store on a thread that the server does not wait for.
pub struct Detached {
    store: Arc<dyn Store>,
    cancel: Cancel,
    /// The thread of a call that timed out. While it hangs, further calls fail instead of piling
    /// up.
    abandoned: Mutex<Option<JoinHandle<()>>>,
    /// The number of calls that have succeeded.
    completed: AtomicU64,
}

impl std::fmt::Debug for Detached {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store.fmt(f)
    }
}

impl Detached {
    /// Wraps `store`. Once `cancel` returns true, calls fail within a moment.
    pub fn new(store: Arc<dyn Store>, cancel: Cancel) -> Self {
        Self {
            store,
            cancel,
            abandoned: Mutex::default(),
            completed: AtomicU64::new(0),
        }
    }

    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Store) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let hangs = || Error::Store("the store does not respond".to_owned());
        let mut abandoned = self.abandoned.lock();
        if (self.cancel)() {
            return Err(Error::Cancelled);
        }
        if abandoned
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
        {
            return Err(hangs());
        }
        let store = Arc::clone(&self.store);
        let (done, result) = channel();
        // Not `threads::spawn`: a server waits for the threads of its group. The caller may be gone
        // when the result is ready.
        let thread = Builder::new().name("backup-store".to_owned());
        let thread = thread.spawn(move || drop(done.send(call(store.as_ref()))));
        let thread =
            thread.map_err(|error| Error::Store(format!("cannot start a thread: {error}")))?;
        let mut activity = self.store.activity();
        let mut quiet = Duration::ZERO;
        while quiet < INACTIVITY_TIMEOUT {
            match result.recv_timeout(POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) if (self.cancel)() => return Err(Error::Cancelled),
                Err(RecvTimeoutError::Timeout) if self.store.activity() == activity => {
                    quiet += POLL_INTERVAL;
                }
                Err(RecvTimeoutError::Timeout) => {
                    activity = self.store.activity();
                    quiet = Duration::ZERO;
                }
                finished => {
                    // A panic shows as a missing result.
                    let _ = thread.join();
                    let panicked = |_| Error::Store("the store's client panicked".to_owned());
                    let value = finished.map_err(panicked)??;
                    self.completed.fetch_add(1, Ordering::Relaxed);
                    return Ok(value);
                }
            }
        }
        *abandoned = Some(thread);
        Err(hangs())
    }
}

impl Store for Detached {
    fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let name = name.to_owned();
        self.call(move |store| store.put(&name, content))
    }

    fn get(&self, name: &str, max_bytes: u64) -> Result<Bytes, Error> {
        let name = name.to_owned();
        self.call(move |store| store.get(&name, max_bytes))
    }

    fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, Error> {
        let dir = dir.to_owned();
        let after = after.to_owned();
        self.call(move |store| store.list(&dir, &after))
    }

    fn children(&self, dir: &str) -> Result<Vec<Child>, Error> {
        let dir = dir.to_owned();
        self.call(move |store| store.children(&dir))
    }

    fn delete(&self, names: &[String]) -> Result<(), Error> {
        let names = names.to_vec();
        self.call(move |store| store.delete(&names))
    }

    fn activity(&self) -> u64 {
        self.store.activity() + self.completed.load(Ordering::Relaxed)
    }

    fn expect_history(&self, history: Id) {
        self.store.expect_history(history);
    }
}
