//! Steps that `lock` and `elect` share: acquiring a key, and releasing it.

use std::time::Duration;

use api::etcdserverpb::RangeResponse;
use bytes::Bytes;
use client::{Error, Session, get};

/// Time limit for revoking the session's lease. After it, the lease is left to expire.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the holder's key for printing. Returns `None` if the key created at `revision` is gone.
pub(super) async fn read_held(
    session: &Session,
    key: &Bytes,
    revision: i64,
) -> Result<Option<RangeResponse>, Error> {
    let client = session.client().with_leader().idempotent();
    let response = while_alive(session, client.range(get(key.clone()))).await?;
    let is_held = response
        .kvs
        .iter()
        .any(|kv| kv.create_revision() == revision);
    Ok(is_held.then_some(response))
}

/// Runs `work` until the session expires, which bounds retries against an unreachable cluster.
pub(super) async fn while_alive<T>(
    session: &Session,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        () = session.expired() => Err(Error::SessionExpired),
        result = work => result,
    }
}

/// Waits until the holder's key is `deleted` or the session expires.
pub(super) async fn lost(session: &Session, deleted: impl Future<Output = ()>) {
    tokio::select! {
        () = session.expired() => {}
        () = deleted => {}
    }
}

/// Revokes the session's lease, which deletes any key that the session still has.
pub(super) async fn close(session: Session) {
    // A lease that cannot be revoked expires by itself.
    let _ = tokio::time::timeout(REVOKE_TIMEOUT, session.close()).await;
}
