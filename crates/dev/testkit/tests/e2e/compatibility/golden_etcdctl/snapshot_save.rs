//! `snapshot save` against members that are unreachable or stall.

use std::io::{self, Read as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;

use testkit::etcdctl::{Etcdctl, Output};
use testkit::ports::Port;
use testkit::{Server, own, wait};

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

#[test]
fn snapshot_save_waits_for_a_new_member_without_a_leader_until_the_command_timeout() {
    let mut site = crate::auto_join::Site::new(2, "http");
    let hasty = ["--heartbeat-interval=20", "--election-timeout=100"];
    let server = site.spawn_as(&own::etcd(), 0, &hasty);
    server.wait_for_log("found no leader");
    let client = server.etcdctl(own::etcdctl());
    let output = client.run(["snapshot", "save", "s.db", "--command-timeout=5s"]);
    assert_eq!(output.code, 5);
    assert!(
        output.err().contains("deadline exceeded"),
        "{}",
        output.err()
    );
}
