//! A private network for one test, with a namespace for each pod.
//!
//! Pods listen on fixed ports of all interfaces. The test therefore restarts itself in new network,
//! mount and PID namespaces, which nothing outside can reach and which no process outlives.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use testkit::{Skip, etcdctl, guard, own, skip};

/// The number of pods that have a network namespace.
pub const MAX_PODS: usize = 5;
/// The address at which pods reach the test.
pub const HOST: &str = "10.0.0.1";
/// Set in the restarted test.
const MARKER: &str = "STELE_TEST_IS_ISOLATED";

/// Returns the fixed address at which the test reaches the pods with this ordinal. Pods reach each
/// other only at the addresses of [`attach`].
pub fn address(ordinal: usize) -> String {
    format!("10.0.0.1{ordinal}")
}

/// Returns the name of the network namespace of the pod with this ordinal.
pub fn namespace(ordinal: usize) -> String {
    format!("pod{ordinal}")
}

/// Gives a pod an address that no pod has had.
pub fn attach(ordinal: usize) -> String {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let [high, low] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let address = Ipv4Addr::new(10, 1, high, low).to_string();
    change_address(ordinal, "add", &address);
    address
}

/// Takes a deleted pod's address away. Packets to it are dropped from then on.
pub fn detach(ordinal: usize, address: &str) {
    change_address(ordinal, "delete", address);
}

fn change_address(ordinal: usize, verb: &str, address: &str) {
    let args = format!(
        "-n {} address {verb} {address}/16 dev eth0",
        namespace(ordinal)
    );
    assert!(
        Command::new("ip")
            .args(args.split(' '))
            .status()
            .unwrap()
            .success()
    );
}

/// Returns a command that runs its arguments in new namespaces, once the network is set up.
fn unshare() -> Command {
    let mut script = vec![
        "mkdir -p /run/netns; mount -t tmpfs tmpfs /run/netns; ip link set lo up".to_owned(),
        format!("ip link add name pods up type bridge; ip address add {HOST}/24 dev pods"),
    ];
    for ordinal in 0..MAX_PODS {
        let pod = namespace(ordinal);
        let address = address(ordinal);
        script.push(format!(
            "ip netns add {pod}
             ip link add name {pod} up master pods type veth peer name eth0 netns {pod}
             ip -n {pod} address add {address}/24 dev eth0
             ip -n {pod} link set eth0 up; ip -n {pod} link set lo up"
        ));
    }
    script.push("exec \"$@\"".to_owned());
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount-proc", "--pid", "--kill-child"]);
    command.args(["sh", "-ec", &script.join("\n"), "sh"]);
    command.stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs the current test again in a private network, and there calls `test`.
pub fn isolated(test: impl FnOnce()) {
    if std::env::var_os(MARKER).is_some() {
        return test();
    }
    testkit::need!(testkit::root::require());
    for program in ["unshare", "nsenter", "ip"] {
        if let Err(error) = Command::new(program).arg("-V").output() {
            return skip::skipped(&Skip::new(format!("{program}: {error}")));
        }
    }
    if etcdctl::finish(unshare(), &[]).code != 0 {
        // Not a failure even in CI, which cannot install a privilege or a kernel feature.
        return skip::report(&Skip::new("needs root, namespaces and virtual interfaces"));
    }
    let name = std::thread::current().name().unwrap().to_owned();
    let mut command = unshare();
    command.arg(std::env::current_exe().unwrap());
    command
        .args([&name, "--exact", "--nocapture"])
        .env(MARKER, "1");
    // Build the binaries out here.
    command.env("STELE_ETCD", own::etcd());
    command.env("STELE_ETCDCTL", own::etcdctl());
    command.env("STELE_ETCDUTL", own::etcdutl());
    let child = command.spawn().unwrap();
    guard::watch(&child);
    let pid = child.id();
    let output = child.wait_with_output().unwrap();
    guard::release(pid);
    let stdout = String::from_utf8_lossy(&output.stdout);
    println!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && stdout.contains(" 1 passed"));
}

/// Forwards `port` of [`HOST`] to a server on loopback, until the test ends.
pub fn expose(port: u16, endpoint: &str) {
    let listener = TcpListener::bind((HOST, port)).unwrap();
    forward(listener, endpoint.to_owned());
}

/// Does the work of `kubectl port-forward` for the pod with this ordinal, until the test ends.
pub fn forward_port(local: u16, ordinal: usize, remote: u16) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, local)).unwrap();
    forward(listener, format!("{}:{remote}", address(ordinal)));
}

fn forward(listener: TcpListener, endpoint: String) {
    let relay = |mut from: TcpStream, mut to: TcpStream| {
        std::thread::spawn(move || {
            // Either side may close its connection at any time.
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(Shutdown::Write);
        });
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&endpoint).unwrap();
            relay(client.try_clone().unwrap(), server.try_clone().unwrap());
            relay(server, client);
        }
    });
}
