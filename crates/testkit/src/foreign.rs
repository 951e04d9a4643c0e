//! Clients of other languages: the scenarios in `interop/python`, `node`, `java` and `go` understand the same
//! words, so that they are started in one way.
//!
//! A scenario is called as `SCENARIO HOST:PORT [--ca=FILE --cert=FILE --key=FILE] PART...`. It prints each part it is
//! done with, then `ok`, or says what went wrong and fails.

use std::process::{Command, Stdio};

use crate::certs::Authority;
use crate::proxy::{Kind, Proxy};
use crate::server::{Builder, Server};
use crate::{Output, Skip, etcdctl, own};

/// A running server and what its clients have to be told.
#[derive(Debug)]
pub struct Setting {
    /// The server.
    pub server: Server,
    /// Arguments behind the address: certificates, if it wants some.
    pub flags: Vec<String>,
    /// What clients talk to in place of the server.
    proxy: Option<Proxy>,
    /// The certificates live as long as the server.
    _certs: Option<tempfile::TempDir>,
}

impl Setting {
    /// A server without any protection.
    ///
    /// # Panics
    /// When it does not come up.
    pub fn open(builder: Builder) -> Self {
        Self {
            server: builder.start().unwrap_or_else(|error| panic!("{error}")),
            flags: Vec::new(),
            proxy: None,
            _certs: None,
        }
    }

    /// The same behind our gRPC proxy, which shows the members as they are and leaves it to them what is too long.
    ///
    /// # Panics
    /// When one of the two does not come up.
    pub fn proxied(builder: Builder) -> Self {
        let mut setting = Self::open(builder);
        let members = [setting.server.endpoint()];
        let args = ["--advertise-client-url", "", "--max-send-bytes=4194304"];
        setting.proxy = Some(Proxy::start(&own::etcd(), Kind::Grpc, &members, &args));
        setting
    }

    /// `host:port` for clients.
    pub fn endpoint(&self) -> String {
        let proxy = self.proxy.as_ref().map(Proxy::endpoint);
        proxy.unwrap_or_else(|| self.server.endpoint())
    }

    /// A server that speaks TLS only and wants certificates of its clients. The name in theirs is no user's, so that
    /// it means nothing beside a user's token.
    ///
    /// # Panics
    /// When it does not come up.
    pub fn encrypted(builder: Builder) -> Self {
        let certs = tempfile::tempdir().expect("the temporary directory is writable");
        let authority = Authority::new("stele test authority");
        let ca = authority.write(certs.path(), "ca.crt");
        let own = authority.issue(certs.path(), "server", "localhost");
        let client = authority.issue(certs.path(), "client", "nobody");
        let server = builder
            .secure_clients()
            .args(&own.as_server("").each_ref().map(String::as_str))
            .arg(format!("--trusted-ca-file={ca}"))
            .arg("--client-cert-auth")
            .start()
            .unwrap_or_else(|error| panic!("{error}"));
        let [cert, key] = client.as_client();
        Self {
            server,
            flags: vec![format!("--ca={ca}"), cert, key],
            proxy: None,
            _certs: Some(certs),
        }
    }

    /// Plays parts of a scenario, started by `command`, which ends with the program's own words. The server's directory
    /// is where it runs.
    ///
    /// # Panics
    /// When one of them fails.
    pub fn play(&self, mut command: Command, parts: &[&str]) {
        command
            .arg(self.endpoint())
            .args(&self.flags)
            .args(parts)
            .current_dir(self.server.home())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let output = etcdctl::finish(command, &[]);
        assert_eq!(output.code, 0, "{}{}", output.out(), output.err());
        let done: Vec<String> = output.out().lines().map(str::to_owned).collect();
        let wanted: Vec<&str> = parts.iter().copied().chain(["ok"]).collect();
        assert_eq!(done, wanted);
    }
}

/// Runs a tool that fetches or builds what a scenario needs. Without the tool, or when it fails, there is no scenario.
pub fn prepare(command: &mut Command) -> Result<Output, Skip> {
    let shown = format!("{command:?}");
    let output = command
        .stdin(Stdio::null())
        .output()
        .map_err(|error| Skip::new(format!("{shown} cannot run: {error}")))?;
    let output = Output {
        code: etcdctl::code(output.status),
        stdout: output.stdout,
        stderr: output.stderr,
    };
    if output.code == 0 {
        return Ok(output);
    }
    let all = format!("{}{}", output.out(), output.err());
    let last: Vec<&str> = all.lines().rev().take(3).collect();
    Err(Skip::new(format!(
        "{shown}: {}",
        last.into_iter().rev().collect::<Vec<_>>().join(" / ")
    )))
}

/// Whether a program answers to `--version`.
pub fn has(program: &str) -> bool {
    Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Whether every client has to be played (`STELE_CLIENTS=1`, set by `just clients`), installed or not.
pub fn insist() -> bool {
    std::env::var_os("STELE_CLIENTS").is_some()
}

/// Whether a test has to be skipped for a program that it cannot bring along; says so.
///
/// # Panics
/// When one is missing and every client has to be played.
pub fn lacks(programs: &[&str]) -> bool {
    let Some(missing) = programs.iter().find(|program| !has(program)) else {
        return false;
    };
    assert!(!insist(), "{missing} is not installed");
    println!("skipped: {missing} is not installed");
    true
}
