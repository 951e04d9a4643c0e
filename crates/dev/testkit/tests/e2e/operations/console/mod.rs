//! The web console: its routes through curl, and its pages in Chromium.

mod advice;
mod browser;
mod command;
mod keys;
mod proxies;
mod routes;

use std::process::{Child, Command};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use testkit::certs::{Ca, CertPair};
use testkit::{Etcdctl, Server, guard, own};

const FLAGS: [&str; 3] = [
    "--enable-console",
    "--enable-console-edit",
    "--bcrypt-cost=4",
];

/// A client of the console's routes.
#[derive(Clone)]
pub(super) struct Api {
    url: String,
    curl_args: Vec<String>,
}

impl Api {
    pub fn new(server: &Server) -> Self {
        Self::at(server.url())
    }

    fn at(url: String) -> Self {
        Self {
            url,
            curl_args: Vec::new(),
        }
    }

    fn with(&self, args: &[&str]) -> Self {
        let mut api = self.clone();
        api.curl_args.extend(args.iter().map(|&arg| arg.to_owned()));
        api
    }

    pub fn signed_in(&self, name: &str) -> Self {
        let login = self.ok("login", json!({ "name": name, "password": "secret" }));
        self.with(&[
            "-H",
            &format!("authorization: Bearer {}", login["token"].as_str().unwrap()),
        ])
    }

    /// Returns the status and the body. The fields that hold bytes are encoded here.
    fn call(&self, route: &str, mut request: Value) -> (u16, Value) {
        for name in ["key", "value", "prefix", "text"] {
            if let Some(Value::String(text)) = request.get_mut(name) {
                *text = BASE64_STANDARD.encode(&text);
            }
        }
        let output = Command::new("curl")
            .args([
                "-sS",
                "--noproxy",
                "*",
                "-w",
                "\n%{http_code}",
                "-H",
                "content-type: application/json",
            ])
            .args([
                "-d",
                &request.to_string(),
                &format!("{}/console/api/{route}", self.url),
            ])
            .args(&self.curl_args)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let (body, status) = text.rsplit_once('\n').unwrap();
        (status.parse().unwrap(), serde_json::from_str(body).unwrap())
    }

    pub fn status(&self, route: &str, request: Value) -> u16 {
        self.call(route, request).0
    }

    pub fn ok(&self, route: &str, request: Value) -> Value {
        let (status, body) = self.call(route, request);
        assert_eq!(status, 200, "{route}: {body}");
        body
    }
}

/// Returns a base64 field of each element of a list.
pub(super) fn names(list: &Value, field: &str) -> Vec<String> {
    let decode = |item: &Value| {
        BASE64_STANDARD
            .decode(item[field].as_str().unwrap())
            .unwrap()
    };
    list.as_array()
        .unwrap()
        .iter()
        .map(|item| String::from_utf8(decode(item)).unwrap())
        .collect()
}

/// The files of a cluster that requires client certificates, and of its client `ann`.
pub(super) struct MutualTls {
    _dir: tempfile::TempDir,
    pub ca: String,
    pub client: CertPair,
    server_flags: Vec<String>,
}

impl MutualTls {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let issuer = Ca::new("authority");
        let ca = issuer.write(dir.path(), "ca.crt");
        let [server, client] = ["server", "ann"].map(|name| issuer.issue(dir.path(), name, name));
        let mut server_flags = server.server_flags("").to_vec();
        server_flags.extend([
            "--client-cert-auth".into(),
            format!("--trusted-ca-file={ca}"),
        ]);
        Self {
            _dir: dir,
            ca,
            client,
            server_flags,
        }
    }

    pub fn server_flags(&self) -> Vec<&str> {
        self.server_flags.iter().map(String::as_str).collect()
    }

    pub fn etcdctl(&self, url: &str) -> Etcdctl {
        let mut etcdctl = Etcdctl::new(own::etcdctl(), url);
        let CertPair { cert, key, .. } = &self.client;
        for (name, path) in [("CACERT", &self.ca), ("CERT", cert), ("KEY", key)] {
            etcdctl.env.push((format!("ETCDCTL_{name}"), path.clone()));
        }
        etcdctl
    }

    pub fn api(&self, server: &Server) -> Api {
        let CertPair { cert, key, .. } = &self.client;
        Api::new(server).with(&["--cacert", &self.ca, "--cert", cert, "--key", key])
    }
}

/// A process that is killed when the test ends.
pub(super) struct Process(pub Child);

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let child = command.spawn().unwrap();
        guard::watch(&child);
        Self(child)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        guard::release(self.0.id());
        let _ = self.0.wait();
    }
}
