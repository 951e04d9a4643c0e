//! Handler for the backup endpoint, which etcd does not have.

use bytes::Bytes;
use http::{Method, Request};
use http_body::Body as HttpBody;

use super::endpoints::read_body;
use super::{PeerServer, Reply, reply};

impl PeerServer {
    /// `POST /members/backup`: the member's report on its backups. A member without a backup URL
    /// responds as etcd does.
    pub(super) async fn backup<B>(&self, request: Request<B>) -> Reply
    where
        B: HttpBody<Data = Bytes> + Send + Unpin,
        B::Error: std::fmt::Display,
    {
        if let Some(rejection) = self.reject_foreign(&request, &Method::POST) {
            return rejection;
        }
        match read_body(request.into_body()).await {
            Ok(body) => match self.api.backup(&body) {
                Some(report) => self.with_cluster_id(reply::json(report)),
                None => reply::not_found(),
            },
            Err(rejection) => rejection,
        }
    }
}
