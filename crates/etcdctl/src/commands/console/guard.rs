//! Admission of browser requests. The proxy usually has root's credentials, and every local user
//! and every open web page can connect to it.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::uri::Authority;
use http::{Method, Request, StatusCode};

use super::Rejection;

/// The routes that change nothing. A route that a later member adds is not forwarded.
const READS: [&str; 12] = [
    "access", "changes", "children", "history", "lease", "leases", "overview", "quorum", "search",
    "top", "value", "watchers",
];
/// The routes that need `--edit`.
const EDITS: [&str; 2] = ["delete", "put"];

/// A route below `/console/api/`.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub name: &'static str,
    pub is_edit: bool,
}

/// What an admitted request asks for.
pub(super) enum Target {
    /// `/console` without its slash.
    Root,
    /// A file of the page, by its whole path. Files are the same for everyone, and need no token.
    File(String),
    /// The description of the user, which the proxy amends.
    Session,
    Route(Route),
}

pub(super) struct Guard {
    token: String,
    allows_edits: bool,
}

impl Guard {
    /// Creates a guard with a new token.
    pub fn new(allows_edits: bool) -> Self {
        let [high, low] = rand::random::<[u128; 2]>();
        Self {
            token: format!("{high:032x}{low:032x}"),
            allows_edits,
        }
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    pub fn allows_edits(&self) -> bool {
        self.allows_edits
    }

    /// Checks a request. Of its path, query and headers, only the result reaches a member.
    pub fn admit<B>(&self, request: &Request<B>) -> Result<Target, Rejection> {
        let host = check_host(request)?;
        let path = request.uri().path();
        if let Some(route) = path.strip_prefix("/console/api/") {
            check_origin(request, host)?;
            self.check_token(request)?;
            return self.route(request, route);
        }
        if path != "/console" && !path.strip_prefix("/console/").is_some_and(is_file_name) {
            return Err(not_found());
        }
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, "use GET"));
        }
        Ok(match path {
            "/console" => Target::Root,
            path => Target::File(path.to_owned()),
        })
    }

    fn check_token<B>(&self, request: &Request<B>) -> Result<(), Rejection> {
        let given = header(request, "authorization").and_then(|text| text.strip_prefix("Bearer "));
        verify_slices_are_equal(given.unwrap_or_default().as_bytes(), self.token.as_bytes())
            .map_err(|_| {
                let message = "open the whole URL that etcdctl console has printed, with its token";
                Rejection::new(StatusCode::UNAUTHORIZED, message)
            })
    }

    fn route<B>(&self, request: &Request<B>, wanted: &str) -> Result<Target, Rejection> {
        if request.method() != Method::POST {
            return Err(Rejection::new(StatusCode::METHOD_NOT_ALLOWED, "use POST"));
        }
        if wanted == "session" {
            return Ok(Target::Session);
        }
        let name = READS.into_iter().chain(EDITS).find(|name| *name == wanted);
        let name = name.ok_or_else(not_found)?;
        let is_edit = EDITS.contains(&name);
        if is_edit && !self.allows_edits {
            let message = "etcdctl console is read-only without --edit";
            return Err(Rejection::new(StatusCode::FORBIDDEN, message));
        }
        Ok(Target::Route(Route { name, is_edit }))
    }
}

/// Returns a header. One that is repeated or is not text gets a value that passes no check.
fn header<'a, B>(request: &'a Request<B>, name: &str) -> Option<&'a str> {
    let mut values = request.headers().get_all(name).iter();
    match (values.next()?, values.next()) {
        (only, None) => Some(only.to_str().unwrap_or("?")),
        (_, Some(_)) => Some("?"),
    }
}

/// Returns the Host header if it names this machine, which prevents DNS rebinding. Any port is
/// accepted, because an SSH tunnel may use another.
fn check_host<B>(request: &Request<B>) -> Result<&str, Rejection> {
    let is_loopback = |host: &&str| {
        let authority = host.parse::<Authority>();
        !host.contains('@')
            && authority.is_ok_and(|at| ["127.0.0.1", "localhost", "[::1]"].contains(&at.host()))
    };
    let host = header(request, "host").filter(is_loopback);
    host.filter(|_| request.uri().authority().is_none())
        .ok_or_else(|| {
            let message = "etcdctl console responds only as 127.0.0.1 or localhost";
            Rejection::new(StatusCode::MISDIRECTED_REQUEST, message)
        })
}

fn check_origin<B>(request: &Request<B>, host: &str) -> Result<(), Rejection> {
    let is_own = |origin: &str| origin.strip_prefix("http://") == Some(host);
    if header(request, "origin").is_none_or(is_own)
        && header(request, "sec-fetch-site").is_none_or(|site| site == "same-origin")
    {
        return Ok(());
    }
    let message = "the console accepts requests only from its own origin";
    Err(Rejection::new(StatusCode::FORBIDDEN, message))
}

/// Returns whether `name` is empty or a relative path that no server can read as another: it has no
/// escapes, no empty segments and none that start with a dot.
fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_segment = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphanumeric()) && part.bytes().all(is_plain)
    };
    name.is_empty() || name.split('/').all(is_segment)
}

fn not_found() -> Rejection {
    Rejection::new(StatusCode::NOT_FOUND, "page not found")
}
