//! A stand-in for the server of a port, while no member is running.

use std::io;
use std::sync::Arc;

use http::Request;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use super::listen::Handler;
use super::{Listener, ListenerHandle, Reply};
use crate::routes::RouteResponse;
use crate::{Acceptor, Body, PeerRuntime};

#[derive(Clone)]
struct StandIn<F>(F);

impl<F: Fn(&str, &str) -> RouteResponse + Clone + Send + Sync + 'static> Handler for StandIn<F> {
    fn respond(&self, request: Request<Incoming>) -> impl Future<Output = Reply> + Send {
        let uri = request.uri();
        let response = self.0(uri.path(), uri.query().unwrap_or_default());
        std::future::ready(response.map(Body::text))
    }
}

impl PeerRuntime {
    /// Serves HTTP/1 on a listener until the runtime stops. `respond` gets the path and the query of
    /// each request.
    pub fn stand_in(
        &self,
        listener: Listener,
        acceptor: Arc<dyn Acceptor>,
        respond: impl Fn(&str, &str) -> RouteResponse + Clone + Send + Sync + 'static,
    ) -> io::Result<()> {
        let _runtime = self.handle().enter();
        let stop = CancellationToken::new();
        ListenerHandle::start(listener, acceptor, StandIn(respond), stop).map(drop)
    }
}
