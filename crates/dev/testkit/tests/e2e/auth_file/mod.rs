//! Users and roles from a file: `--initial-auth-file`, `etcdctl auth apply` and `auth export`.

mod applying;
mod bad_files;
mod seeding;

use std::time::Duration;

use tempfile::TempDir;
use testkit::etcdctl::Output;
use testkit::{Server, own, wait};

const FAST_HASHES: &str = "--bcrypt-cost=4";
const ROOT: &str = "--user=root:secret";

/// A directory with `auth.yaml`, and the password files `secret` and `other`, which hold their names.
struct Files(TempDir);

impl Files {
    fn new(content: impl AsRef<[u8]>) -> Self {
        let files = Self(TempDir::new().unwrap());
        files.write("auth.yaml", content);
        files.write("secret", "secret\n");
        files.write("other", "other\r\n");
        files
    }

    /// Lists root, and a user with a role and a prefix of the same `name`.
    fn with_user(name: &str) -> Self {
        Self::new(format!(
            "users:
- {{name: root, password-file: secret, roles: [root]}}
- {{name: {name}, password-file: other, roles: [{name}]}}
roles:
- {{name: {name}, permissions: [{{access: readwrite, prefix: {name}/}}]}}"
        ))
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    fn replace_by_pipe(&self, name: &str) {
        let path = self.0.path().join(name);
        std::fs::remove_file(&path).unwrap();
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    }

    fn path(&self) -> String {
        self.0.path().join("auth.yaml").display().to_string()
    }

    fn flag(&self) -> String {
        format!("--initial-auth-file={}", self.path())
    }
}

fn run(server: &Server, args: &[&str]) -> Output {
    let patient = ["--command-timeout=30s", "--dial-timeout=30s"];
    server
        .etcdctl(own::etcdctl())
        .run([&patient, args].concat())
}

/// Repeats a command until it succeeds, and returns its output.
fn retry(server: &Server, args: &[&str]) -> String {
    let output = wait::until(Duration::from_mins(3), || {
        Some(run(server, args)).filter(|output| output.code == 0)
    });
    output
        .unwrap_or_else(|| panic!("{args:?} keeps failing: {}", server.log()))
        .out()
}

/// Returns whether authentication is enabled, and the auth revision.
fn status(server: &Server) -> String {
    retry(server, &[ROOT, "auth", "status"])
}

fn assert_fails(output: &Output, message: &str) {
    let error = output.err();
    assert!(
        output.code != 0 && error.contains(message),
        "expected {message:?}: {error}"
    );
}
