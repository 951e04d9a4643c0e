//! HTTP proxies configured through environment variables.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};

use testkit::{Server, Version, interop, need, own};

/// A CONNECT proxy that forwards every connection to one server, whatever the requested target.
struct HttpProxy {
    address: String,
    /// Request heads received from clients, without `User-Agent`.
    heads: Receiver<Vec<String>>,
}

impl HttpProxy {
    /// Starts a proxy that rejects the first `rejections` connections and forwards the rest to
    /// `server`. It runs until the test process exits.
    fn start(server: String, rejections: usize) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let (sender, heads) = mpsc::channel();
        std::thread::spawn(move || {
            for (count, client) in listener.incoming().flatten().enumerate() {
                let server = (count >= rejections).then(|| server.clone());
                let sender = sender.clone();
                // Errors are ignored: they only mean that the client disconnected.
                std::thread::spawn(move || serve(client, server.as_deref(), &sender));
            }
        });
        Self { address, heads }
    }

    /// Returns the request heads received so far, without consecutive duplicates.
    fn heads(&self) -> Vec<Vec<String>> {
        let mut heads: Vec<_> = self.heads.try_iter().collect();
        heads.dedup();
        heads
    }
}

fn serve(client: TcpStream, server: Option<&str>, sender: &Sender<Vec<String>>) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = lines.take_while(|line| !line.is_empty());
    let head = head.filter(|line| !line.starts_with("User-Agent: "));
    // The test may have finished.
    let _ = sender.send(head.collect());
    let mut client = client;
    let Some(server) = server else {
        return client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n");
    };
    let mut server = TcpStream::connect(server)?;
    client.write_all(b"HTTP/1.1 200 OK\r\nVia: test\r\n\r\n")?;
    let mut from_server = server.try_clone()?;
    let mut to_client = client.try_clone()?;
    std::thread::spawn(move || {
        let copied = io::copy(&mut from_server, &mut to_client);
        to_client.shutdown(Shutdown::Write).and(copied)
    });
    io::copy(&mut reader, &mut server)?;
    server.shutdown(Shutdown::Write)
}

/// Puts a key. Returns the exit code and the output, without log lines.
fn put(client: &Path, endpoint: &str, environment: &[(&str, &str)]) -> (Option<i32>, String) {
    let output = Command::new(client)
        .args(["--endpoints", endpoint, "--command-timeout=60s"])
        .args(["put", "a", "1"])
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()
        .expect("the client can be run");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    let lines = text.lines().filter(|line| !line.starts_with('{'));
    (output.status.code(), lines.collect::<Vec<_>>().join("\n"))
}

#[test]
fn connects_through_proxy_from_environment() {
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    let proxy = HttpProxy::start(server.endpoint(), 0);
    let with_user = format!("http://user:p%40ss@{}", proxy.address);
    let elsewhere = "etcd.invalid:2379";
    for (variable, value) in [("HTTPS_PROXY", &with_user), ("https_proxy", &proxy.address)] {
        let heads = [&own::etcdctl(), &real].map(|client| {
            let result = put(client, elsewhere, &[(variable, value)]);
            assert_eq!(result, (Some(0), "OK".to_owned()), "{}", client.display());
            proxy.heads()
        });
        assert_eq!(heads[0], heads[1]);
        assert_eq!(heads[0][0][0], "CONNECT etcd.invalid:2379 HTTP/1.1");
    }
    for client in [&own::etcdctl(), &real] {
        let result = put(client, &server.endpoint(), &[("HTTPS_PROXY", &with_user)]);
        assert_eq!(result, (Some(0), "OK".to_owned()));
        assert!(proxy.heads().is_empty(), "loopback needs no proxy");
    }
}

#[test]
fn an_endpoint_uses_the_proxy_although_the_first_bypasses_it() {
    let server = Server::fresh(own::etcd());
    let proxy = HttpProxy::start(server.endpoint(), 0);
    let closed = testkit::ports::Port::reserve();
    let endpoints = format!("127.0.0.1:{},etcd.invalid:2379", closed.number());
    let result = put(
        &own::etcdctl(),
        &endpoints,
        &[("HTTPS_PROXY", &proxy.address)],
    );
    assert_eq!(result, (Some(0), "OK".to_owned()));
    assert_eq!(proxy.heads()[0][0], "CONNECT etcd.invalid:2379 HTTP/1.1");
}

#[test]
fn retries_after_proxy_rejection() {
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(own::etcd());
    for client in [&own::etcdctl(), &real] {
        let proxy = HttpProxy::start(server.endpoint(), 1);
        let result = put(
            client,
            "etcd.invalid:2379",
            &[("HTTPS_PROXY", &proxy.address)],
        );
        assert_eq!(result, (Some(0), "OK".to_owned()));
        assert!(proxy.heads.try_iter().count() > 1);
    }
}
