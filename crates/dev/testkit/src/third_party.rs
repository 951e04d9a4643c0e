//! Launcher for the third-party client scenarios in `interop/python`, `node`, `java` and `go`.
//!
//! All scenarios take the same arguments: `SCENARIO HOST:PORT [--ca=FILE --cert=FILE --key=FILE]
//! PART...`. A scenario prints the name of each part that passes and then `ok`, or prints an error
//! and fails.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::certs::Ca;
use crate::proxy::{Kind, Proxy};
use crate::server::{Builder, Server};
use crate::{Output, Skip, cache, etcdctl, own};

/// A running server and the arguments that clients need to connect to it.
#[derive(Debug)]
pub struct Fixture {
    /// The server.
    pub server: Server,
    /// Arguments after the address: the certificate flags, if the server requires TLS.
    pub flags: Vec<String>,
    /// The proxy that clients connect to instead of the server, if any.
    proxy: Option<Proxy>,
    /// Keeps the certificate files alive as long as the server.
    _certs: Option<tempfile::TempDir>,
}

impl Fixture {
    /// Starts a server without TLS.
    ///
    /// # Panics
    /// If the server fails to start.
    pub fn plaintext(builder: Builder) -> Self {
        Self {
            server: builder.start().unwrap_or_else(|error| panic!("{error}")),
            flags: Vec::new(),
            proxy: None,
            _certs: None,
        }
    }

    /// Starts a server without TLS behind Stele's gRPC proxy. The proxy passes the member list
    /// through and leaves the request size limit to the server.
    ///
    /// # Panics
    /// If the server or the proxy fails to start.
    pub fn proxied(builder: Builder) -> Self {
        let mut fixture = Self::plaintext(builder);
        let members = [fixture.server.endpoint()];
        let args = ["--advertise-client-url", "", "--max-send-bytes=4194304"];
        fixture.proxy = Some(Proxy::start(&own::etcd(), Kind::Grpc, &members, &args));
        fixture
    }

    /// Returns the `host:port` that clients connect to.
    pub fn endpoint(&self) -> String {
        let proxy = self.proxy.as_ref().map(Proxy::endpoint);
        proxy.unwrap_or_else(|| self.server.endpoint())
    }

    /// Starts a server that requires mutual TLS. The common name of the client certificate is not
    /// an etcd user, so it does not interfere with token authentication.
    ///
    /// # Panics
    /// If the server fails to start.
    pub fn mutual_tls(builder: Builder) -> Self {
        let certs = tempfile::tempdir().expect("the temporary directory is writable");
        let issuer = Ca::new("stele test authority");
        let ca = issuer.write(certs.path(), "ca.crt");
        let server_cert = issuer.issue(certs.path(), "server", "localhost");
        let client = issuer.issue(certs.path(), "client", "nobody");
        let server = builder
            .secure_clients()
            .args(&server_cert.server_flags("").each_ref().map(String::as_str))
            .arg(format!("--trusted-ca-file={ca}"))
            .arg("--client-cert-auth")
            .start()
            .unwrap_or_else(|error| panic!("{error}"));
        let [cert, key] = client.client_flags();
        Self {
            server,
            flags: vec![format!("--ca={ca}"), cert, key],
            proxy: None,
            _certs: Some(certs),
        }
    }

    /// Runs the given parts of a scenario in the server's directory. The address, flags and parts
    /// are appended to `command`.
    ///
    /// # Panics
    /// If a part fails.
    pub fn run(&self, mut command: Command, parts: &[&str]) {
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
        let expected: Vec<&str> = parts.iter().copied().chain(["ok"]).collect();
        assert_eq!(done, expected);
    }
}

/// Returns `go build` in `dir`. The settings are those of `interop/build.sh`, so that all programs
/// share their entries in Go's build cache.
pub fn go_build(dir: &Path) -> Command {
    let mut command = Command::new("go");
    command
        .args(["build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w"])
        .env("CGO_ENABLED", "0")
        // Fewer garbage collections save a fifth of the compiler's time.
        .env("GOGC", "400")
        .current_dir(dir);
    command
}

/// Creates the virtual environment `name` with `packages` once, and returns its interpreter.
///
/// # Panics
/// If Cargo's target directory is not writable.
pub fn python(name: &str, packages: &[&str]) -> Result<PathBuf, Skip> {
    let home = cache::dir(name);
    let lock = std::fs::File::create(home.join(".lock")).expect("a writable target directory");
    lock.lock().expect("a lock file can be locked");
    let python = home.join("venv/bin/python");
    let stamp = home.join(".stamp");
    let wanted = packages.join(" ");
    if std::fs::read_to_string(&stamp).is_ok_and(|made| made == wanted) {
        return Ok(python);
    }
    let venv = home.join("venv").display().to_string();
    prepare(Command::new("python3").args(["-m", "venv", "--clear", &venv]))?;
    let install = [
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
    ];
    prepare(Command::new(&python).args(install).args(packages))?;
    std::fs::write(stamp, wanted).expect("a writable target directory");
    Ok(python)
}

/// Runs a tool that fetches or builds a scenario's dependencies. Returns [`Skip`] if the tool is
/// missing or fails.
pub fn prepare(command: &mut Command) -> Result<Output, Skip> {
    crate::skip::require_online()?;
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

/// Returns whether `binary --version` succeeds.
pub fn is_installed(binary: &str) -> bool {
    Command::new(binary)
        .arg("--version")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Returns whether a missing client must fail the test (`STELE_CLIENTS=1`, set by `just clients`).
pub fn all_clients_required() -> bool {
    std::env::var_os("STELE_CLIENTS").is_some()
}

/// Returns whether one of `binaries` is missing, in which case the test is reported as skipped
/// and should return.
///
/// # Panics
/// If one is missing and all clients are required.
pub fn skip_if_missing(binaries: &[&str]) -> bool {
    let Some(missing) = binaries.iter().find(|binary| !is_installed(binary)) else {
        return false;
    };
    assert!(!all_clients_required(), "{missing} is not installed");
    crate::skip::report(&Skip(format!("{missing} is not installed")));
    true
}
