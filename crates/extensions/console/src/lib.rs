//! The web console at `/console/`: embedded files, and the JSON routes that they call.
//!
//! `docs/operating/console.md` describes what users see. The browser's side is in `web/`:
//! JavaScript modules with JSDoc types, embedded without a build step.
//!
//! Every route is a `POST` with a JSON body, and may change between releases. `types.d.ts`
//! describes the responses. Pages poll instead of holding streams, so the member keeps no state per
//! page, and every response reflects the current permissions.
//!
//! # Security
//!
//! * A route accepts only `application/json` from the same origin, and no response has CORS
//!   headers. Another site therefore cannot use a client certificate that the browser sends by
//!   itself.
//! * The token travels in the `Authorization` header. There are no cookies.
//! * Listings are restricted to the caller's readable ranges inside the index, so neither counts
//!   nor page cursors reveal other keys. Values and edits go through the ordinary `Range` and
//!   `Txn`.
//! * The content security policy allows only the console's own files, and forbids creating markup
//!   from strings.
//! * Each entry of the browser's history records its user, so that the next user does not see a
//!   key's name in the address.
//!
//! # Working on it
//!
//! ```text
//! npm ci
//! npm run check     # Biome, tsc, and whether web/vendor matches the lock file
//! npm run format
//! npm run vendor    # after `npm install` has updated uPlot or jsdiff
//! SCREENSHOTS=/tmp cargo test --workspace --test e2e operations::console   # needs chromium
//! ```
//!
//! Add a new file to `src/files.rs`. Add a new route to `src/api/route.rs`, and to the lists in
//! `commands/console/guard.rs` of `etcdctl`.

#![expect(
    clippy::disallowed_methods,
    reason = "the simulator does not run the console"
)]

mod api;
mod files;
mod graphs;
mod origin;
mod recent;
mod reporter;
mod statuses;
mod syncs;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use auto_defrag::AutoDefrag;
use frontend::grpc::ResponseFuture;
use frontend::http::reply::{self, Reply};
use frontend::http::{Mount, drain};
use http::{HeaderValue, Method, Request, StatusCode, header};
use member::extension::{Inspector, MemberView, Peers};
use member_api::{Auditor, Backup, Caller, Frontend};
use net::Incoming;
use tokio::sync::Semaphore;

use crate::api::{Audit, Route, Survey};
use crate::graphs::Graphs;
pub use crate::reporter::{CertificateFiles, Reporter};
use crate::wire::Failure;

const ROOT: &str = "/console";
/// Maximum number of API requests in progress. Further ones are rejected.
const MAX_REQUESTS: usize = 32;
/// Maximum number of logins in progress. They have their own limit, because anyone can start them.
const MAX_LOGINS: usize = 8;
/// Maximum duration of an API request, including the transfer of its body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Allows only the console's own files. Trusted Types make the browser reject markup from strings.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const RESPONSE_HEADERS: [(&str, &str); 7] = [
    ("content-security-policy", CONTENT_SECURITY_POLICY),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Returns the paths of all API routes, which take a `POST`.
pub fn api_paths() -> impl Iterator<Item = String> {
    Route::names().map(|name| format!("{ROOT}/api/{name}"))
}

/// Returns the paths of all embedded files.
pub fn file_paths() -> impl Iterator<Item = String> {
    files::names().map(|name| format!("{ROOT}/{name}"))
}

/// The console's settings.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Stele's version.
    pub version: &'static str,
    /// The commit that the server was built from.
    pub commit: &'static str,
    /// Whether users may change keys.
    pub allows_edits: bool,
    /// Whether TLS connections need a client certificate.
    pub requires_certificates: bool,
    /// The host names that browsers may use without TLS, besides `localhost` and IP addresses.
    pub hosts: Vec<String>,
}

/// What the console reads besides the client API.
#[derive(Clone)]
pub struct Sources {
    /// The member's identity and membership.
    pub view: MemberView,
    /// The keys, leases and users.
    pub inspector: Inspector,
    /// The versions of the other members.
    pub peers: Peers,
    /// The sizes of all members, and the growth of this one.
    pub space: Arc<AutoDefrag>,
    /// The prefix limits, if the member has any.
    pub limits: Option<Arc<prefix_limits::PrefixLimits>>,
    /// The audit log, if it is on.
    pub audit: Option<Arc<dyn Auditor>>,
    /// The state of the backups.
    pub backups: Arc<dyn Backup>,
    /// The client activity, syncs and certificates of all members.
    pub reporter: Arc<Reporter>,
}

/// The console of one member. It changes data only through the client API `F`.
pub struct Console<F> {
    member: Arc<F>,
    sources: Sources,
    options: Options,
    graphs: Arc<Graphs>,
    survey: Survey,
    requests: Semaphore,
    logins: Semaphore,
}

impl<F: Frontend> Console<F> {
    /// Creates the console, and starts to sample the data for its graphs.
    pub fn start(member: Arc<F>, sources: Sources, options: Options) -> Arc<Self> {
        Arc::new(Self {
            graphs: Graphs::start(&sources, &member),
            member,
            sources,
            options,
            survey: Survey::default(),
            requests: Semaphore::new(MAX_REQUESTS),
            logins: Semaphore::new(MAX_LOGINS),
        })
    }

    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Reply, Failure> {
        origin::check_host(request, &self.options.hosts)?;
        let path = request.uri().path().strip_prefix(ROOT).unwrap_or_default();
        let Some(route) = path.strip_prefix("/api/").map(Route::of) else {
            if ![Method::GET, Method::HEAD].contains(request.method()) {
                return Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "use GET"));
            }
            return files::serve(path);
        };
        origin::check_api_request(request, &self.options.hosts)?;
        let limit = if route == Route::Login {
            &self.logins
        } else {
            &self.requests
        };
        let caller = self.caller(request);
        let certificate = net::secured(request)
            .filter(|_| self.options.requires_certificates)
            .map(|secured| secured.common_name.clone().unwrap_or_default());
        let audit = Audit::begin(&self.sources, route, &caller, request);
        let body = request.body_mut();
        let call = async {
            let Ok(_permit) = limit.try_acquire() else {
                let message = "the console has too many requests in progress";
                return Err(Failure::new(StatusCode::TOO_MANY_REQUESTS, message));
            };
            self.call(route, &caller, certificate.as_deref(), body, &audit)
                .await
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
        let response = response.unwrap_or_else(|_| Err(::api::Error::Timeout.into()));
        audit.finish(&response).await;
        Ok(reply::json(response?.to_string()))
    }

    /// Returns the request's credentials. As in gRPC, a token takes precedence over a certificate.
    fn caller(&self, request: &Request<Incoming>) -> Caller {
        // A page that was open when authentication was disabled still sends its token.
        if !self.sources.inspector.is_auth_enabled() {
            return Caller::Anonymous;
        }
        let value = request.headers().get(header::AUTHORIZATION);
        let value = value.map(|value| value.to_str().unwrap_or("?"));
        // A reverse proxy with a password of its own passes that on.
        if let Some(value) = value.filter(|value| !value.starts_with("Basic ")) {
            return Caller::Token(value.strip_prefix("Bearer ").unwrap_or(value).into());
        }
        let name = net::secured(request).and_then(|secured| secured.common_name.clone());
        name.filter(|name| !name.is_empty())
            .map_or(Caller::Anonymous, Caller::CommonName)
    }
}

impl<F: Frontend> Mount for Console<F> {
    fn serves(&self, path: &str) -> bool {
        path.strip_prefix(ROOT)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn handle(self: Arc<Self>, mut request: Request<Incoming>) -> ResponseFuture {
        Box::pin(async move {
            let mut reply = self
                .respond(&mut request)
                .await
                .unwrap_or_else(Failure::into_reply);
            drain(request.body_mut()).await;
            for (name, value) in RESPONSE_HEADERS {
                reply
                    .headers_mut()
                    .insert(name, HeaderValue::from_static(value));
            }
            reply
        })
    }
}

impl<F> std::fmt::Debug for Console<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}
