//! `snapshot save` against members that are unreachable or stall.

use std::io::{self, Read as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Stdio;

use testkit::etcdctl::{Etcdctl, Output};
use testkit::ports::Port;
use testkit::{Server, guard, own, wait};

fn save(endpoint: &str, dir: &Path, dial_timeout: &str) -> Output {
    let mut client = Etcdctl::new(own::etcdctl(), endpoint);
    client.dir = Some(dir.to_path_buf());
    client.run(["snapshot", "save", "s.db", "--dial-timeout", dial_timeout])
}

#[test]
fn snapshot_save_gives_up_after_the_dial_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let closed = Port::reserve();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for port in [closed.number(), silent.local_addr().unwrap().port()] {
        let output = save(&format!("127.0.0.1:{port}"), dir.path(), "200ms");
        assert_eq!(output.code, 5);
        let err = output.err();
        assert!(err.contains("no connection within 200ms"), "{err}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

#[test]
fn snapshot_save_gives_up_when_the_stream_stalls() {
    const FORWARDED_BYTES: u64 = 200_000;
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("s.db"), "older").unwrap();
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(own::etcdctl());
    client
        .run_with_input(["put", "a"], &vec![b'v'; 1 << 20])
        .ok();
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    relay.set_nonblocking(true).unwrap();
    let endpoint = relay.local_addr().unwrap().to_string();
    let output = std::thread::scope(|scope| {
        let saving = scope.spawn(|| save(&endpoint, dir.path(), "10s"));
        let (front, _) = wait::until(wait::TIMEOUT, || relay.accept().ok()).unwrap();
        let back = TcpStream::connect(server.endpoint()).unwrap();
        let mut requests = front.try_clone().unwrap();
        let mut member = back.try_clone().unwrap();
        scope.spawn(move || io::copy(&mut requests, &mut member));
        io::copy(&mut (&back).take(FORWARDED_BYTES), &mut &front).unwrap();
        saving.join().unwrap()
    });
    assert_eq!(output.code, 5);
    assert!(output.err().contains("stream stalled"), "{}", output.err());
    assert_eq!(std::fs::read(dir.path().join("s.db")).unwrap(), b"older");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

/// The runs share one outage, because the default wait takes a minute.
#[test]
fn snapshot_save_gives_up_on_a_silent_member_unless_a_timeout_is_longer() {
    const USER: &str = "--user=root:pw";
    let mut site = crate::auto_join::Site::new(2, "http");
    let server = site.spawn_as(&own::etcd(), 0, &[]);
    server.wait_for_log("serving peer traffic");
    let client = server.etcdctl(own::etcdctl());
    let start = |args: &[&str]| {
        let mut command = client.command([&["snapshot", "save"], args].concat());
        let child = command.stderr(Stdio::piped()).spawn().unwrap();
        guard::watch(&child);
        child
    };
    let patient = [
        start(&["dial.db", "--dial-timeout=5m"]),
        start(&["command.db", "--command-timeout=5m"]),
        start(&["user.db", "--command-timeout=5m", USER]),
    ];
    let defaults = [start(&["default.db"]), start(&["default.db", USER])];
    for user in [None, Some(USER)] {
        let args = ["snapshot", "save", "s.db", "--command-timeout=2s"];
        let hasty = client.run(args.into_iter().chain(user));
        assert_eq!(hasty.code, 5);
        assert!(hasty.err().contains("deadline exceeded"), "{}", hasty.err());
    }
    for mut default in defaults {
        let status = wait::until(3 * wait::TIMEOUT, || default.try_wait().unwrap());
        assert_eq!(status.expect("it gives up").code(), Some(5));
        let err = io::read_to_string(default.stderr.unwrap()).unwrap();
        let tried = format!("no connection to {} within 1m0s", server.endpoint());
        assert!(err.lines().last().unwrap().contains(&tried), "{err}");
    }
    assert!(!server.home().join("default.db").exists());

    let _second = site.spawn_as(&own::etcd(), 1, &[]);
    for child in patient {
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
