//! Client for the failpoint control API of a running server.

use crate::raw::http::{self as raw_http, Until};

/// The control endpoint of one server.
#[derive(Clone, Debug)]
pub struct Failpoints {
    endpoint: String,
}

impl Failpoints {
    /// Creates a client for the given loopback port.
    pub fn at(port: u16) -> Self {
        Self {
            endpoint: format!("127.0.0.1:{port}"),
        }
    }

    /// Sends a request and returns the response's status and body.
    ///
    /// # Panics
    /// If the server does not respond.
    pub fn send(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let request = raw_http::request(method, path, "", body.as_bytes());
        let response = raw_http::exchange(&self.endpoint, &request, Until::End);
        (response.status, response.text())
    }

    /// Activates a failpoint with the given gofail terms.
    ///
    /// # Panics
    /// If the server rejects the request.
    pub fn set(&self, name: &str, terms: &str) {
        let response = self.send("PUT", &format!("/{name}"), terms);
        assert_eq!(response, (204, String::new()), "{name}={terms}");
    }

    /// Deactivates a failpoint.
    ///
    /// # Panics
    /// If the failpoint is not active.
    pub fn clear(&self, name: &str) {
        let response = self.send("DELETE", &format!("/{name}"), "");
        assert_eq!(response, (204, String::new()), "{name}");
    }

    /// Returns how often a failpoint has triggered.
    ///
    /// # Panics
    /// If the failpoint is unknown or inactive.
    pub fn count(&self, name: &str) -> u64 {
        let (status, text) = self.send("GET", &format!("/{name}/count"), "");
        assert_eq!(status, 200, "{name}: {text}");
        text.parse().expect("a number")
    }

    /// Returns the names of all failpoints.
    pub fn names(&self) -> Vec<String> {
        let (_, list) = self.send("GET", "/", "");
        let names = list.lines().filter_map(|line| line.split_once('='));
        names.map(|(name, _)| name.to_owned()).collect()
    }
}
