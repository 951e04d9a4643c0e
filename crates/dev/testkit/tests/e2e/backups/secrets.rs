//! Encryption and credentials.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

use rustix::process::{Pid, Signal, kill_process};
use testkit::s3::{self, S3Server};
use testkit::{Etcdctl, need, own, wait};

use super::{Backup, back_up, ctl, value, wait_for_metric};

fn set(env: &mut Vec<(String, String)>, pairs: &[(&str, &str)]) {
    env.extend(
        pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned())),
    );
}

#[test]
fn the_server_encrypts_with_a_public_key_and_age_opens_the_files() {
    let age = need!(s3::tool("age", "age"));
    let keygen = need!(s3::tool("age", "age-keygen"));
    let backup = Backup::directory();
    let path = |name| backup.path(name).display().to_string();
    let generate = |name, flags: &[&str]| {
        Etcdctl::offline(&keygen).ok(&[flags, &["-o", &path(name)]].concat());
        Etcdctl::offline(&keygen).ok(&["-y", &path(name)])
    };
    let first = generate("first.key", &[]);
    let second = generate("second.key", &["-pq"]);
    let flag = format!("--backup-encryption-recipient={}", path("recipients"));
    let mut server = backup.existing_member(&flag);
    // A missing or empty key file stops the backups, not the member, and nothing is stored in the
    // clear.
    ctl(&server).ok(&["put", "secret-key", "secret-value"]);
    assert!(
        ctl(&server)
            .run(["backup", "now"])
            .err()
            .contains("cannot read the key file")
    );
    std::fs::write(path("recipients"), first).unwrap();
    back_up(&server, &[]);
    std::fs::write(path("recipients"), second).unwrap();
    ctl(&server).ok(&["put", "secret-key", "secret-rotated"]);
    back_up(&server, &[]);
    server.restart().unwrap();
    assert_eq!(back_up(&server, &[])["gaps"], 0);
    server.stop();

    for file in backup.files("") {
        assert!(
            !String::from_utf8_lossy(&std::fs::read(&file).unwrap()).contains("secret"),
            "{file:?}"
        );
    }
    let piece = backup.files("/data/").remove(0).display().to_string();
    let opened = Etcdctl::offline(age).run(["-d", "-i", &path("first.key"), &piece]);
    assert!(
        opened.stdout.starts_with(b"\x28\xb5\x2f\xfd"),
        "no Zstandard frame: {}",
        opened.err()
    );
    assert!(
        backup
            .run("verify", &[])
            .ok()
            .contains("only by their checksums")
    );
    backup.fails("restore", &["--output=out.db"], "--identity");
    backup.fails(
        "restore",
        &["--output=out.db", "--identity=first.key"],
        "wrong key",
    );
    backup.fails(
        "verify",
        &["--identity=recipients"],
        "not a file of age private keys",
    );
    assert!(!backup.path("out.db").exists() && !backup.path("out.db.part").exists());
    let restored = backup.serve(
        &["--identity=first.key,second.key"],
        &own::etcdutl(),
        &own::etcd(),
    );
    assert_eq!(value(&restored, "secret-key"), "secret-rotated");
}

#[test]
fn malformed_flags_are_rejected_without_logging_secrets() {
    for (flag, part) in [
        (
            "--backup-url=s3://id:HIDDEN@bucket",
            "must not contain credentials",
        ),
        (
            "--backup-encryption-recipient=AGE-SECRET-KEY-1HIDDEN",
            "contains a private key",
        ),
        (
            "--backup-encryption-recipient=age1nonsense",
            "invalid age public key",
        ),
        ("--backup-interval=0s", "must be at least"),
    ] {
        let backup = Backup::directory();
        let mut server = backup.member().arg(flag).spawn();
        assert!(!server.wait_exit(wait::TIMEOUT).unwrap().success());
        assert!(
            server.log().contains(part) && !server.log().contains("HIDDEN"),
            "{}",
            server.log()
        );
    }
}

#[test]
fn keys_are_rotated_without_a_restart_and_old_backups_are_pruned() {
    let minio = need!(S3Server::minio());
    let mut backup = Backup::bucket(minio.environment());
    let file = backup.path("credentials").display().to_string();
    let variables = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_PROFILE", "etcd"),
    ];
    set(
        &mut backup.env,
        &[&variables[..], &[("AWS_SHARED_CREDENTIALS_FILE", &file)]].concat(),
    );
    let write = |secret: &str| {
        let text = format!(
            "[default]\n[etcd]\naws_access_key_id = {}\naws_secret_access_key = {secret}\n",
            s3::KEY_ID
        );
        std::fs::write(&file, text).unwrap();
    };
    write("expired-secret");
    let server = backup
        .member()
        .args(&["--log-level=debug", "--backup-retention=300ms"])
        .start()
        .unwrap();
    assert!(
        ctl(&server)
            .run(["backup", "now"])
            .err()
            .contains("SignatureDoesNotMatch")
    );
    write(s3::SECRET);
    back_up(&server, &[]);
    let is_pruned = || {
        ctl(&server).ok(&["put", "k", "v"]);
        let first = backup.json("list", &[])["histories"][0]["spans"][0]["first_revision"].as_i64();
        first.filter(|first| *first > 1)
    };
    wait::until(wait::TIMEOUT, is_pruned).unwrap();
    assert!(!server.log().contains(s3::SECRET) && !server.log().contains("expired-secret"));
}

/// Starts a server that reports each request, and echoes it in an error or never responds.
fn mock(responds: bool) -> (u16, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (sender, requests) = channel();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 8192];
            let read = stream.read(&mut buffer).unwrap_or(0);
            let request = String::from_utf8_lossy(&buffer[..read]).into_owned();
            let body = format!("<Error><Code>AccessDenied</Code><Echo>{request}</Echo></Error>");
            if sender.send(request).is_err() {
                return;
            }
            if responds {
                let head = format!(
                    "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: {}",
                    body.len()
                );
                let _ = write!(stream, "{head}\r\n\r\n{body}");
            }
            open.push(stream);
        }
    });
    (port, requests)
}

#[test]
fn instance_metadata_is_asked_only_when_selected_and_errors_hide_the_token() {
    // The mock is both the endpoint and the metadata service.
    let (port, requests) = mock(true);
    let mut backup = Backup::bucket(s3::environment(port));
    set(&mut backup.env, &[("AWS_SESSION_TOKEN", "HIDDEN")]);
    let error = backup.run("list", &[]).err();
    assert!(
        error.contains("AccessDenied") && !error.contains("HIDDEN"),
        "{error}"
    );
    assert!(
        requests
            .try_iter()
            .any(|request| request.contains("HIDDEN"))
    );
    let home = backup.path("").display().to_string();
    set(
        &mut backup.env,
        &[
            ("AWS_ACCESS_KEY_ID", ""),
            ("AWS_SECRET_ACCESS_KEY", ""),
            ("HOME", &home),
        ],
    );
    requests.try_iter().for_each(drop);
    backup.fails("list", &[], "no S3 credentials");
    assert_eq!(requests.try_iter().count(), 0);
    backup.url.push_str("?credentials=instance");
    backup.fails("list", &[], "403");
    assert!(
        requests
            .try_recv()
            .unwrap()
            .starts_with("PUT /latest/api/token")
    );
}

/// Starts a server that responds to each request with the body that `respond` returns for it.
pub(super) fn serve(respond: impl Fn(&str) -> String + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 8192];
            let read = stream.read(&mut buffer).unwrap_or(0);
            let body = respond(&String::from_utf8_lossy(&buffer[..read]));
            let head = format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}",
                body.len()
            );
            let _ = write!(stream, "{head}\r\n\r\n{body}");
        }
    });
    port
}

/// The S3 library panics on each of these, which would abort a member.
#[test]
fn malformed_s3_settings_are_errors() {
    let (port, requests) = mock(true);
    let good = format!("http://127.0.0.1:{port}");
    let bad = format!("http://127.0.0.1:{port}/a b");
    let fails = |query: &str, variables: &[(&str, &str)], part: &str| {
        let mut backup = Backup::bucket(s3::environment(port));
        std::fs::write(backup.path("token"), "token\n").unwrap();
        backup.url.push_str(query);
        set(&mut backup.env, variables);
        backup.fails("list", &[], part);
    };
    fails("?endpoint=http://127.0.0.256:9000", &[], "must be a URL");
    fails(&"x".repeat(70_000), &[], "invalid S3 prefix");
    let web_identity = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"),
        ("AWS_ROLE_ARN", "role"),
        ("AWS_ENDPOINT_URL_STS", &bad),
    ];
    fails("", &web_identity, "AWS_ENDPOINT_URL_STS is not");
    let instance = "?credentials=instance";
    for name in [
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    ] {
        fails(instance, &[(name, &bad)], &format!("{name} is not"));
    }
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &good[..]),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token"),
    ];
    fails(instance, &container, "line break");
    assert_eq!(requests.try_iter().count(), 0);
}

#[test]
fn container_credentials_never_fall_back_to_the_role_of_the_machine() {
    // The first mock is both the endpoint and the machine's metadata service.
    let (port, machine) = mock(true);
    let (container_port, container) = mock(true);
    let mut backup = Backup::bucket(s3::environment(port));
    backup.url.push_str("?credentials=instance");
    let uri = format!("http://127.0.0.1:{container_port}/key");
    set(
        &mut backup.env,
        &[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &uri)],
    );
    backup.fails("list", &[], "403");
    assert!(container.try_recv().unwrap().starts_with("GET /key "));
    set(
        &mut backup.env,
        &[("AWS_CONTAINER_AUTHORIZATION_TOKEN", "token")],
    );
    backup.fails("list", &[], "set AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    assert_eq!(machine.try_iter().count(), 0);
}

/// The S3 library would put each of these into its next request, and panic.
#[test]
fn malformed_s3_responses_are_errors() {
    let key = r#"{"AccessKeyId":"a","SecretAccessKey":"b","Token":"c\n","Expiration":"2999-01-01T00:00:00Z"}"#;
    for (token, role, part) in [
        ("a\nb", "role", "malformed token or role"),
        ("token", "<a page>", "malformed token or role"),
        ("token", "role", "malformed key"),
    ] {
        // The mock is both the endpoint and the metadata service.
        let port = serve(move |request| {
            let path = request.split(' ').nth(1).unwrap_or_default();
            match path.rsplit('/').next() {
                Some("token") => token,
                Some("") => role,
                _ => key,
            }
            .to_owned()
        });
        let mut backup = Backup::bucket(s3::environment(port));
        backup.url.push_str("?credentials=instance");
        backup.fails("list", &[], part);
    }
    let port = serve(|_| {
        let token = "t".repeat(70_000);
        format!(
            "<ListBucketResult><NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>"
        )
    });
    Backup::bucket(s3::environment(port)).fails("list", &[], "invalid continuation token");
}

#[test]
fn a_store_that_hangs_stops_neither_writes_nor_a_shutdown() {
    let (port, requests) = mock(false);
    let backup = Backup::bucket(s3::environment(port));
    let mut server = backup.member().start().unwrap();
    requests.recv_timeout(wait::TIMEOUT).unwrap();
    ctl(&server).ok(&["put", "k", "v"]);
    ctl(&server).ok(&["compact", "2", "--physical"]);
    wait_for_metric(&server, "stele_backup_age_seconds", |age| age > 0.5);
    server.stop();
    // The request would fail only after its timeout.
    assert!(
        !server.log().contains("failed to write a backup"),
        "{}",
        server.log()
    );
}

#[test]
fn a_signal_interrupts_a_restore_that_waits_for_its_store() {
    let (port, requests) = mock(false);
    let backup = Backup::bucket(s3::environment(port));
    let mut command =
        backup
            .etcdutl()
            .command(["backup", "restore", &backup.url, "--output=out.db"]);
    let child = command.spawn().unwrap();
    requests.recv_timeout(wait::TIMEOUT).unwrap();
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let status = child.wait_with_output().unwrap().status;
    assert_eq!(testkit::etcdctl::code(status), 130);
    assert_eq!(std::fs::read_dir(backup.path("")).unwrap().count(), 0);
}

#[test]
fn enabling_encryption_and_rotating_the_key_each_cause_one_full_copy() {
    let keygen = Etcdctl::offline(need!(s3::tool("age", "age-keygen")));
    let backup = Backup::directory();
    let path = |name| backup.path(name).display().to_string();
    let mut server = backup.member().start().unwrap();
    ctl(&server).ok(&["put", "k", "v"]);
    back_up(&server, &[]);
    server.add_arg(&format!("--backup-encryption-recipient={}", path("public")));
    server.restart().unwrap();
    for (key, copies) in [("first.key", 1.0), ("second.key", 2.0)] {
        let earlier = backup.files("/data/");
        keygen.ok(&["-o", &path(key)]);
        std::fs::write(path("public"), keygen.ok(&["-y", &path(key)])).unwrap();
        wait_for_metric(&server, "stele_backup_full_copies_total", |count| {
            count >= copies
        });
        for file in earlier {
            std::fs::remove_file(file).unwrap();
        }
        backup
            .run("restore", &["--output=out.db", "--identity", key])
            .ok();
    }
    server.restart().unwrap();
    back_up(&server, &[]);
    assert_eq!(back_up(&server, &[])["gaps"], 0);
    assert_eq!(backup.files("-full-").len(), 2);
}
