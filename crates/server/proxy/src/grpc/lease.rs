//! Lease keep-alive streams. Each client stream has its own stream to a member, which fails over transparently.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb as pb;
use frontend::grpc::relay::{Requests, Responses};
use http::HeaderMap;
use member_api::method::Method;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::decode;
use crate::upstream::{MemberStream, Upstream};

/// Renewals of one stream that may be in flight. Beyond that, the proxy stops reading requests.
const MAX_PENDING_RENEWALS: usize = 1024;
/// Time without a response after which renewals move to another member. It is below the probe timeout because the shortest
/// lease has only 1.3 s left when it is renewed. It doubles while no member responds.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_millis(600);
const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves a client's keep-alive stream.
pub(super) async fn serve(
    upstream: &Arc<Upstream>,
    headers: &HeaderMap,
    mut requests: Requests,
    responses: Responses,
) -> Result<(), Status> {
    let mut stream = MemberStream::new(upstream, Method::LeaseKeepAlive, headers)?;
    // Members respond in the order of the requests.
    let mut pending = VecDeque::new();
    let mut waiting_since = Instant::now();
    let mut timeout = FIRST_RESPONSE_TIMEOUT;
    let mut open = true;
    while open || !pending.is_empty() {
        let may_move = !pending.is_empty() && upstream.member_count() > 1;
        let mut restart = false;
        tokio::select! {
            biased;
            response = stream.next() => match response {
                Ok(Some(response)) => {
                    pending.pop_front();
                    responses.send(&response).await;
                    waiting_since = Instant::now();
                    timeout = FIRST_RESPONSE_TIMEOUT;
                }
                Err(status) if !stream.is_retryable(&status) => return Err(status),
                Ok(None) | Err(_) => restart = true,
            },
            request = requests.next(), if open && pending.len() < MAX_PENDING_RENEWALS => match request? {
                Some(request) => {
                    let request: pb::LeaseKeepAliveRequest = decode(&request)?;
                    if pending.is_empty() {
                        waiting_since = Instant::now();
                    }
                    stream.send(&request);
                    pending.push_back(request);
                }
                None => open = false,
            },
            () = sleep_until(waiting_since + timeout), if may_move => {
                timeout = MAX_RESPONSE_TIMEOUT.min(timeout * 2);
                restart = true;
            }
        }
        if restart {
            stream.restart();
            for request in &pending {
                stream.send(request);
            }
            waiting_since = Instant::now();
        }
    }
    Ok(())
}
