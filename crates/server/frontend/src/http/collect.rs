//! Reading of a whole request body within the memory budget.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};

use http_body::Body as _;
use net::Incoming;
use tonic::Status;

use crate::grpc::{SMALL_BYTES, Upload};

/// Reads a request body. Returns `None` if it is incomplete or longer than `limit` bytes.
///
/// # Errors
/// The member is short of memory, and has rejected or evicted the request.
pub async fn collect(body: &mut Incoming, limit: usize) -> Result<Option<Vec<u8>>, Status> {
    let mut upload = Upload::default();
    let mut bytes = Vec::new();
    poll_fn(|cx| {
        loop {
            if bytes.len() > SMALL_BYTES && ready!(upload.poll_room(cx, limit, bytes.len()))? {
                body.expect(limit);
            }
            let Poll::Ready(next) = Pin::new(&mut *body).poll_frame(cx) else {
                return upload.poll_stall(cx, bytes.len(), Some(body)).map(Err);
            };
            match next.map(|frame| frame.map(|frame| frame.into_data().unwrap_or_default())) {
                Some(Ok(data)) if bytes.len() + data.len() <= limit => bytes.extend(&data[..]),
                Some(_) => return Poll::Ready(Ok(None)),
                None => {
                    upload.complete(bytes.len());
                    return Poll::Ready(Ok(Some(std::mem::take(&mut bytes))));
                }
            }
        }
    })
    .await
}
