//! Invalid files for `--cacert`, `--cert` and `--key`.

use std::path::Path;
use std::process::{Command, Stdio};

use rcgen::{CertificateParams, KeyPair, PKCS_ED25519};
use testkit::certs::{Ca, write_atomically};
use testkit::ports::Port;
use testkit::{Version, interop, need, own};

/// Returns the exit code and error message of a `get`. Nothing listens on `port`, so valid files
/// lead to a timeout.
fn outcome(client: &Path, port: &Port, dir: &Path, flags: &[String]) -> (Option<i32>, String) {
    let output = Command::new(client)
        .arg(format!("--endpoints=https://127.0.0.1:{}", port.number()))
        .args(["--command-timeout=50ms", "get", "a"])
        .args(flags)
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()
        .expect("the client can be run");
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    let lines = text.lines().filter(|line| !line.starts_with('{'));
    (output.status.code(), lines.collect::<Vec<_>>().join("\n"))
}

/// Writes valid and invalid TLS files, and returns their names.
fn write_files(dir: &Path) -> Vec<&'static str> {
    let issuer = Ca::new("ca");
    issuer.write(dir, "ca");
    let pair = issuer.issue(dir, "good", "good");
    let read = |path: &str| std::fs::read_to_string(path).expect("the file exists");
    let certificate = read(&pair.cert);
    let key = read(&pair.key);
    let other = KeyPair::generate_for(&PKCS_ED25519).expect("key generation succeeds");
    let request = CertificateParams::new(vec!["a".to_owned()])
        .and_then(|params| params.serialize_request(&other))
        .and_then(|request| request.pem())
        .expect("CSR generation succeeds");
    let ca = issuer.pem();
    let corrupt = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    let files = [
        ("empty", String::new()),
        ("text", "text\n".to_owned()),
        ("certificate", certificate.clone()),
        ("key", key.clone()),
        ("other-key", other.serialize_pem()),
        ("public-key", other.public_key_pem()),
        ("request", request),
        ("pair", format!("{certificate}{key}")),
        ("several", format!("text\n{ca}more text\n{certificate}")),
        ("half-damaged", format!("{ca}{corrupt}")),
        ("cut", ca[..ca.len() / 2].to_owned()),
        ("windows", ca.replace('\n', "\r\n")),
        (
            "other-name",
            ca.replace("CERTIFICATE", "TRUSTED CERTIFICATE"),
        ),
        (
            "locked",
            corrupt.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY"),
        ),
    ];
    let mut names = vec!["missing", "folder"];
    std::fs::create_dir(dir.join("folder")).expect("the directory can be created");
    for (name, content) in files {
        write_atomically(&dir.join(name), content.as_bytes());
        names.push(name);
    }
    names
}

#[test]
fn invalid_tls_files_are_rejected_like_etcd() {
    let real = need!(interop::etcdctl(Version::V37));
    let ours = own::etcdctl();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = Port::reserve();
    let names = write_files(dir.path());
    let mut rejected = 0;
    for name in &names {
        for flags in [
            vec![format!("--cacert={name}")],
            vec![
                format!("--cacert={name}"),
                "--insecure-skip-tls-verify".to_owned(),
            ],
            vec![format!("--cert={name}"), "--key=key".to_owned()],
            vec!["--cert=certificate".to_owned(), format!("--key={name}")],
            vec![format!("--cert={name}")],
        ] {
            let actual = outcome(&ours, &port, dir.path(), &flags);
            assert_eq!(
                actual,
                outcome(&real, &port, dir.path(), &flags),
                "{flags:?}"
            );
            rejected += usize::from(actual.0 == Some(128));
        }
    }
    assert!(
        rejected > 2 * names.len(),
        "{rejected} of {}",
        5 * names.len()
    );
}

#[test]
fn a_skipped_certificate_is_reported_on_standard_error() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = Port::reserve();
    write_files(dir.path());
    for (name, is_reported) in [("cut", true), ("several", false)] {
        let output = Command::new(own::etcdctl())
            .arg(format!("--endpoints=https://127.0.0.1:{}", port.number()))
            .args(["--command-timeout=50ms", "--cacert", name, "get", "a"])
            .current_dir(dir.path())
            .output()
            .expect("the client can be run");
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(text.contains("skipped data"), is_reported, "{text}");
    }
}
