//! `etcdctl lock`.

use std::time::Duration;

use api::etcdserverpb::RangeResponse;
use cli::{Command, Failure, Flag, exit};
use client::{Error, Lock, Session};
use logging::{Level, Record};

use super::hold::{close, lost, read_held, while_alive};
use crate::child::{ChildError, Forwarded, Supervised};
use crate::connect::Log;
use crate::signals::StopSignal;
use crate::{Ctl, SESSION_TTL_SECS, long_running};

const TTL: Flag<i64> = Flag::int(
    "ttl",
    10,
    "session TTL in seconds; the lock expires after this time if the client dies",
);

/// Time that the release of the lock still gets after a signal arrives.
const RELEASE_GRACE: Duration = Duration::from_secs(2);

pub(super) fn command() -> Command {
    Command::new(
        "lock <lockname> [exec-command arg1 arg2 ...]",
        "Waits for a lock, and holds it until interrupted or while a command runs",
    )
    .flag(&TTL)
    .run(long_running(lock))
}

async fn lock(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let Some((name, argv)) = ctl.call.args.split_first() else {
        return Err(Failure::arguments(
            "lock takes a lock name argument and an optional command to execute",
        ));
    };
    let name = name.clone();
    let argv = argv.to_vec();
    let client = ctl.client().await?;
    let session = Session::new(&client, ttl(ctl)).await;
    let session = session.map_err(Failure::error)?;
    // Signal handlers are installed only now: until here there is nothing to release.
    if argv.is_empty() {
        let held = hold_until_signal(ctl, &session, &name).await;
        close(session).await;
        return held;
    }
    let mut signals = Forwarded::new()?;
    let finished = run_locked(&session, &name, &argv, &mut signals).await;
    unless_interrupted(&mut signals, close(session)).await;
    finished
}

/// Waits for the lock and reads its key back, unless `interrupted` completes first.
async fn acquire(
    session: &Session,
    name: &[u8],
    interrupted: impl Future,
) -> Result<(Lock, RangeResponse), Failure> {
    let acquired = Box::pin(async {
        let lock = session.lock(name).await?;
        let held = read_held(session, lock.key(), lock.revision()).await?;
        Ok::<_, Error>(held.map(|held| (lock, held)))
    });
    tokio::select! {
        biased;
        _ = interrupted => Err(Failure::error(Error::Canceled)),
        acquired = acquired => {
            acquired.map_err(Failure::error)?.ok_or_else(|| Failure::error("lock lost on init"))
        }
    }
}

async fn hold_until_signal(
    ctl: &mut Ctl<'_>,
    session: &Session,
    name: &[u8],
) -> Result<(), Failure> {
    let mut stop = StopSignal::new()?;
    let (lock, held) = acquire(session, name, stop.received()).await?;
    ctl.print(&held)?;
    let out = ctl.spool();
    tokio::select! {
        // The caller would never learn that it holds the key.
        Err(error) = out.written() => return Err(error.into()),
        _ = stop.received() => {}
        () = lost(session, lock.deleted()) => return Err(Failure::error(Error::SessionExpired)),
    }
    let released = while_alive(session, lock.unlock()).await;
    released.map_err(Failure::error)
}

/// Runs a command under the lock. Succeeds only if the lock was held for the whole run.
async fn run_locked(
    session: &Session,
    name: &[u8],
    argv: &[Vec<u8>],
    signals: &mut Forwarded,
) -> Result<(), Failure> {
    let (lock, held) = acquire(session, name, signals.next()).await?;
    let revision = held.header.map_or(0, |header| header.revision).to_string();
    let variables = vec![
        ("ETCD_LOCK_KEY", lock.key().to_vec()),
        ("ETCD_LOCK_REV", revision.into_bytes()),
    ];
    let failure = |error: ChildError| Failure::new(exit_code(&error), error);
    let mut child = Supervised::spawn(argv, variables).map_err(failure)?;
    let finished = tokio::select! {
        finished = child.wait(signals) => finished,
        () = lost(session, lock.deleted()) => {
            child.stop().await;
            return Err(Failure::error("lock lost: session expired; the command was stopped"));
        }
    };
    let released = unless_interrupted(signals, Box::pin(release(session, lock))).await;
    finished.map_err(failure)?;
    released.unwrap_or_else(|| Err(Failure::error(Error::Canceled)))
}

/// Releases the lock, after checking that it was not lost just before the command exited.
async fn release(session: &Session, lock: Lock) -> Result<(), Failure> {
    match read_held(session, lock.key(), lock.revision()).await {
        Ok(Some(_)) => while_alive(session, lock.unlock())
            .await
            .map_err(Failure::error),
        Ok(None) | Err(Error::SessionExpired) => Err(Failure::error("lock lost: session expired")),
        Err(error) => Err(Failure::error(error)),
    }
}

/// Runs cleanup work, but gives up [`RELEASE_GRACE`] after a signal.
async fn unless_interrupted<T>(
    signals: &mut Forwarded,
    work: impl Future<Output = T>,
) -> Option<T> {
    let interrupted = async {
        signals.next().await;
        tokio::time::sleep(RELEASE_GRACE).await;
    };
    tokio::select! {
        result = work => Some(result),
        () = interrupted => None,
    }
}

/// Returns `--ttl`, or the default session TTL if the value is not positive.
fn ttl(ctl: &Ctl<'_>) -> i64 {
    let ttl = ctl.flag(&TTL);
    if ttl > 0 {
        return ttl;
    }
    let message = "WithTTL(): TTL should be > 0, preserving current TTL";
    let record = Record::new(Level::Warn, message).field("current-session-ttl", SESSION_TTL_SECS);
    Log::new(ctl.call, &ctl.symptoms).write(record);
    SESSION_TTL_SECS
}

/// Returns the command's exit code, or 255 if a signal terminated it.
fn exit_code(error: &ChildError) -> u8 {
    match error {
        ChildError::NotInPath(_) | ChildError::Start(..) | ChildError::Wait(_) => exit::ERROR,
        ChildError::Status(exit_code) => exit_code.code().map_or(u8::MAX, |code| code as u8),
    }
}
