//! Deterministic [`Runtime`]: time advances only when the world sets it, and ready tasks run in
//! creation order.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use member::{Runtime, Wakeups};
use peer_transport::BoxFuture;
use primitives::Mutex;

/// A blocking job, and the name of the thread that production would run it on.
pub type Job = (&'static str, Box<dyn FnOnce() + Send>);

#[derive(Default)]
struct State {
    /// Time since the process started.
    uptime: Duration,
    unix_time: Duration,
    /// Sleeping tasks by deadline and serial number.
    timers: BTreeMap<(Duration, u64), Waker>,
    serial: u64,
    spawned: Vec<BoxFuture<'static, ()>>,
    jobs: Vec<Job>,
}

/// The member's handle to the executor.
#[derive(Clone)]
pub struct Handle {
    /// The `Instant` that corresponds to the start of the process.
    epoch: Instant,
    state: Arc<Mutex<State>>,
}

impl Runtime for Handle {
    fn now(&self) -> Instant {
        self.epoch + self.state.lock().uptime
    }

    fn unix_time(&self) -> Duration {
        self.state.lock().unix_time
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let mut state = self.state.lock();
        state.serial += 1;
        Box::pin(Sleep {
            key: (state.uptime + duration, state.serial),
            state: Arc::clone(&self.state),
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.state.lock().spawned.push(task);
    }

    fn spawn_blocking(&self, name: &'static str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        self.state.lock().jobs.push((name, work));
        Ok(())
    }
}

struct Sleep {
    key: (Duration, u64),
    state: Arc<Mutex<State>>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.uptime >= self.key.0 {
            return Poll::Ready(());
        }
        state.timers.insert(self.key, cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.state.lock().timers.remove(&self.key);
    }
}

type Ready = Arc<Mutex<BTreeSet<u64>>>;

struct TaskWaker {
    id: u64,
    ready: Ready,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.ready.lock().insert(self.id);
    }
}

/// The tasks of one process. Dropping it drops them.
pub struct Executor {
    /// The [`Runtime`] handle for the member.
    pub handle: Handle,
    tasks: BTreeMap<u64, (BoxFuture<'static, ()>, Waker)>,
    next_id: u64,
    ready: Ready,
    wakeups: Arc<Wakeups>,
}

impl Executor {
    pub fn new(unix_time: Duration) -> Self {
        let (wakeups, deliver) = Wakeups::with_task();
        let state = State {
            unix_time,
            spawned: vec![Box::pin(deliver)],
            ..State::default()
        };
        Self {
            handle: Handle {
                epoch: Instant::now(),
                state: Arc::new(Mutex::new(state)),
            },
            tasks: BTreeMap::new(),
            next_id: 0,
            ready: Ready::default(),
            wakeups,
        }
    }

    /// Sets the clocks and wakes the tasks whose timers have expired.
    pub fn set_time(&self, uptime: Duration, unix_time: Duration) {
        let mut state = self.handle.state.lock();
        state.uptime = uptime;
        state.unix_time = unix_time;
        while let Some(timer) = state
            .timers
            .first_entry()
            .filter(|timer| timer.key().0 <= uptime)
        {
            timer.remove().wake();
        }
    }

    /// Polls tasks until none is ready.
    pub fn run(&mut self) {
        self.wakeups.enter();
        let _role = threads::roles::Role::Frontend.enter();
        loop {
            let spawned = mem::take(&mut self.handle.state.lock().spawned);
            for task in spawned {
                let id = self.next_id;
                let ready = Arc::clone(&self.ready);
                self.next_id += 1;
                ready.lock().insert(id);
                self.tasks
                    .insert(id, (task, Arc::new(TaskWaker { id, ready }).into()));
            }
            let Some(id) = self.ready.lock().pop_first() else {
                return;
            };
            if let Some((task, waker)) = self.tasks.get_mut(&id)
                && task
                    .as_mut()
                    .poll(&mut Context::from_waker(waker))
                    .is_ready()
            {
                self.tasks.remove(&id);
            }
        }
    }

    /// Returns the deadline of the next timer.
    pub fn next_timer(&self) -> Option<Instant> {
        let state = self.handle.state.lock();
        let ((deadline, _), _) = state.timers.first_key_value()?;
        Some(self.handle.epoch + *deadline)
    }

    /// Returns the number of pending blocking jobs.
    pub fn jobs(&self) -> usize {
        self.handle.state.lock().jobs.len()
    }

    /// Takes the pending job selected by `choice`. Real threads could run in any order.
    pub fn take_job(&self, choice: usize) -> Option<Job> {
        let jobs = &mut self.handle.state.lock().jobs;
        (!jobs.is_empty()).then(|| jobs.remove(choice % jobs.len()))
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        // Tasks and jobs hold the member, which holds the handle. Dropping them takes the lock.
        self.tasks.clear();
        let state = mem::take(&mut *self.handle.state.lock());
        drop(state);
    }
}
