//! The files of `web/`, embedded in the binary.

use frontend::http::reply::{self, Reply};
use http::{HeaderValue, StatusCode, header};

use crate::wire::Failure;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../web/", $path))),)*]
    };
}

const FILES: &[(&str, &str)] = embed![
    "address.js",
    "api.js",
    "chart.js",
    "clipboard.js",
    "console.css",
    "dom.js",
    "format.js",
    "icon.svg",
    "index.html",
    "main.js",
    "unsaved.js",
    "value.js",
    "vendor/LICENSES.txt",
    "vendor/diff.min.js",
    "vendor/uPlot.iife.min.js",
    "vendor/uPlot.min.css",
    "views/changes.js",
    "views/edit.js",
    "views/history.js",
    "views/key.js",
    "views/keys.js",
    "views/leases.js",
    "views/lists.js",
    "views/overview.js",
    "views/top.js",
    "views/tree.js",
    "writer.js",
];

/// Returns the names of all files.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    FILES.iter().map(|(name, _)| *name)
}

/// Responds with the file at `path`, which is relative to `/console`.
pub(crate) fn serve(path: &str) -> Result<Reply, Failure> {
    let name = match path.strip_prefix('/') {
        None => return Ok(redirect()),
        Some("") => "index.html",
        Some(name) => name,
    };
    let file = FILES.iter().find(|(path, _)| *path == name);
    let (_, content) = file.ok_or_else(Failure::not_found)?;
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Ok(reply::with_type(
        *content,
        HeaderValue::from_static(content_type),
    ))
}

fn redirect() -> Reply {
    let mut reply = reply::empty();
    *reply.status_mut() = StatusCode::TEMPORARY_REDIRECT;
    // The location is relative, because a reverse proxy may have removed a prefix.
    reply
        .headers_mut()
        .insert(header::LOCATION, HeaderValue::from_static("console/"));
    reply
}
