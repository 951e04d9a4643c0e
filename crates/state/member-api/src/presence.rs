//! Presence: whether the client of a call still waits, where the transport cannot always tell.
//!
//! An HTTP/1 client that has closed its side of the connection may wait for the response, or may have
//! given up. Its call continues, but must not cause a late write. The flag travels with the task, because
//! it concerns every method that proposes, and nothing between the transport and the proposal.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

tokio::task_local! {
    static MAY_HAVE_LEFT: Arc<AtomicBool>;
}

/// Runs `call` for a client whose transport sets `may_have_left` while it is in doubt.
pub fn scope<F: Future>(
    may_have_left: Arc<AtomicBool>,
    call: F,
) -> impl Future<Output = F::Output> {
    MAY_HAVE_LEFT.scope(may_have_left, call)
}

/// Returns the flag of the enclosing [`scope`], if there is one.
pub fn current() -> Option<Arc<AtomicBool>> {
    MAY_HAVE_LEFT.try_with(Arc::clone).ok()
}
