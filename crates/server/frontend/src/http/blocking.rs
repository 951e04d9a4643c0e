//! Blocking work on behalf of an async task.

use tokio::sync::oneshot;

/// Runs blocking work on its own thread, and waits for the result.
pub(super) async fn blocking<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, api::Error> {
    let (done, result) = oneshot::channel();
    let spawned = threads::spawn(name, move || {
        // The client may be gone by then.
        let _ = done.send(work());
    });
    if let Err(error) = spawned {
        return Err(api::Error::Other {
            code: api::Code::Internal,
            text: error.to_string(),
        });
    }
    result.await.map_err(|_| api::Error::Stopped)
}
