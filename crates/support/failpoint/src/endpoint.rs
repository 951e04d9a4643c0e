//! The control endpoint, which lists, sets and clears failpoints over HTTP.

use std::io::{self, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use primitives::RwLock;

use crate::registry::{self, RegistryError};
use crate::request::Request;

/// Read-locked while a request is handled. A failpoint that exits the process takes the write lock
/// first.
pub(crate) static RESPONSE_LOCK: RwLock<()> = RwLock::new(());

/// Timeout for reading a request and for writing its response.
const IO_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent clients. Further connections are closed.
const MAX_CLIENTS: usize = 64;
/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

/// Starts serving at this address on background threads.
pub(crate) fn serve(address: &str) -> io::Result<SocketAddr> {
    // As in Go, an empty host means all interfaces, and IPv4 is preferred over IPv6.
    let address = match address.strip_prefix(':') {
        Some(port) => format!("0.0.0.0:{port}"),
        None => address.to_owned(),
    };
    let mut addresses: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let listener = TcpListener::bind(&*addresses)?;
    let address = listener.local_addr()?;
    thread::Builder::new()
        .name("failpoints".into())
        .spawn(move || accept(&listener))?;
    Ok(address)
}

fn accept(listener: &TcpListener) {
    static CLIENTS: AtomicUsize = AtomicUsize::new(0);
    loop {
        let Ok((client, _)) = listener.accept() else {
            thread::sleep(ACCEPT_RETRY_DELAY);
            continue;
        };
        if CLIENTS.load(Ordering::Relaxed) >= MAX_CLIENTS {
            continue;
        }
        CLIENTS.fetch_add(1, Ordering::Relaxed);
        let serve = move || {
            // An error only means that the client is gone.
            let _ = exchange(&client);
            CLIENTS.fetch_sub(1, Ordering::Relaxed);
        };
        let thread = thread::Builder::new().name("failpoints".into());
        if thread.spawn(serve).is_err() {
            CLIENTS.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Serves one request and closes the connection.
fn exchange(mut client: &TcpStream) -> io::Result<()> {
    client.set_read_timeout(Some(IO_TIMEOUT))?;
    client.set_write_timeout(Some(IO_TIMEOUT))?;
    client.set_nodelay(true)?;
    let request = Request::read(BufReader::new(client), &mut { client });
    // If this request makes a failpoint panic, the response is sent first.
    let _guard = RESPONSE_LOCK.read();
    let response = match request {
        Ok(request) => handle(&request),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Response::error(400, &error),
        Err(error) => return Err(error),
    };
    client.write_all(response.encode().as_bytes())?;
    client.shutdown(Shutdown::Write)
}

#[derive(Debug, PartialEq, Eq)]
struct Response {
    status: u16,
    body: String,
}

impl Response {
    fn text(body: String) -> Self {
        Self { status: 200, body }
    }

    fn error(status: u16, reason: &dyn std::fmt::Display) -> Self {
        let body = format!("{reason}\n");
        Self { status, body }
    }

    fn encode(&self) -> String {
        let Self { status, body } = self;
        let (reason, extra_headers) = match status {
            200 => ("OK", ""),
            // A 204 response has no body and no Content-Length.
            204 => return "HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n".to_owned(),
            404 => ("Not Found", ""),
            405 => ("Method Not Allowed", "Allow: DELETE, GET, PUT\r\n"),
            500 => ("Internal Server Error", ""),
            _ => ("Bad Request", ""),
        };
        format!(
            "HTTP/1.1 {status} {reason}\r\n{extra_headers}Content-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\n\
             Connection: close\r\n\r\n{body}",
            body.len()
        )
    }
}

/// The error message for an inactive failpoint.
const DISABLED: &str = "failpoint is disabled";

fn handle(request: &Request) -> Response {
    let Some(name) = request.target.strip_prefix('/') else {
        return Response::error(400, &"malformed request URI");
    };
    let done = Response {
        status: 204,
        body: String::new(),
    };
    let result = match &*request.method {
        "GET" if name.is_empty() => Ok(Response::text(registry::list())),
        "GET" => match name.strip_suffix("/count") {
            Some(name) => registry::find(name).map(|point| match point.terms() {
                Some(_) => Response::text(point.hits().to_string()),
                None => Response::error(500, &DISABLED),
            }),
            None => registry::find(name).map(|point| match point.terms() {
                Some(terms) => Response::text(terms + "\n"),
                None => Response::error(404, &DISABLED),
            }),
        },
        "PUT" if name.eq_ignore_ascii_case("failpoints") => {
            registry::set_all(&request.body).map(|()| done)
        }
        "PUT" => registry::set(name, &request.body).map(|()| done),
        "DELETE" => registry::find(name).map(|point| {
            if point.clear() {
                done
            } else {
                Response::error(400, &DISABLED)
            }
        }),
        _ => return Response::error(405, &"Method not allowed"),
    };
    result.unwrap_or_else(|error| match error {
        RegistryError::Unknown(_) if request.method == "GET" => Response::error(404, &error),
        _ => Response::error(400, &error),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};

    use super::*;
    use crate::points::{LISTED, beforeCommit, beforeSyncMetaPage};

    /// Sends a request and returns the status and body of the response.
    fn send_request(server: SocketAddr, request: &str, body: &str) -> (u16, String) {
        let mut client = TcpStream::connect(server).unwrap();
        client.set_read_timeout(Some(4 * IO_TIMEOUT)).unwrap();
        let length = body.len();
        write!(
            client,
            "{request} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}"
        )
        .unwrap();
        let mut text = String::new();
        client.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, body.to_owned())
    }

    #[test]
    fn lists_sets_counts_and_clears_failpoints() {
        let server = serve("127.0.0.1:0").unwrap();
        let send = |request, body| send_request(server, request, body);
        let (status, list) = send("GET /", "");
        let names: Vec<&str> = list
            .lines()
            .map(|line| line.split_once('=').unwrap().0)
            .collect();
        assert_eq!((status, names.len()), (200, LISTED.len()));
        assert!(names.is_sorted());
        assert!(names.contains(&"raftBeforeWALSaveSnaphot"));

        let set = (204, String::new());
        assert_eq!(send("PUT /beforeCommit", "3*off"), set);
        assert_eq!(send("GET /beforeCommit", ""), (200, "3*off\n".into()));
        assert!(send("GET /", "").1.contains("\nbeforeCommit=3*off\n"));
        assert_eq!(send("GET /beforeCommit/count", ""), (200, "0".into()));
        beforeCommit.pass();
        beforeCommit.pass();
        assert_eq!(send("GET /beforeCommit/count", ""), (200, "2".into()));
        assert_eq!(send("DELETE /beforeCommit", ""), set);
        assert_eq!(send("DELETE /beforeCommit", "").0, 400);
        assert_eq!(send("GET /beforeCommit", "").0, 404);
        assert_eq!(send("GET /beforeCommit/count", "").0, 500);

        assert_eq!(
            send("PUT /failpoints", "beforeCommit=off;afterCommit=print"),
            set
        );
        assert_eq!(send("GET /afterCommit", ""), (200, "print\n".into()));
        assert_eq!(send("PUT /failpoints", "beforeCommit").0, 400);
        for (request, status) in [
            ("GET /x", 404),
            ("GET /x/count", 404),
            ("PUT /x", 400),
            ("DELETE /x", 400),
        ] {
            assert_eq!(send(request, "off").0, status, "{request}");
        }
        assert_eq!(send("PUT /beforeCommit", "nonsense").0, 400);
        assert_eq!(send("POST /beforeCommit", "off").0, 405);
        assert_eq!(send("GET beforeCommit", "").0, 400);
    }

    #[test]
    fn responds_despite_sleeping_failpoint_and_silent_client() {
        let server = serve("127.0.0.1:0").unwrap();
        let _silent = TcpStream::connect(server).unwrap();
        assert_eq!(
            send_request(server, "PUT /beforeSyncMetaPage", "sleep(\"1h\")").0,
            204
        );
        let sleeper = thread::Builder::new();
        // The thread runs until the process exits.
        drop(sleeper.spawn(|| beforeSyncMetaPage.pass()).unwrap());
        while send_request(server, "GET /beforeSyncMetaPage/count", "").1 != "1" {}
        assert_eq!(
            send_request(server, "DELETE /beforeSyncMetaPage", "").0,
            204
        );
    }

    /// Set in the child process of the test below.
    const CHILD_VARIABLE: &str = "FAILPOINT_TEST_CHILD";

    /// Prints its address, and evaluates a failpoint until that panics.
    fn pass_for_ever() -> ! {
        eprintln!("serving {}", serve("127.0.0.1:0").unwrap());
        loop {
            beforeCommit.pass();
        }
    }

    #[test]
    fn panic_exits_after_response_without_cleanup() {
        if std::env::var_os(CHILD_VARIABLE).is_some() {
            pass_for_ever();
        }
        for _ in 0..20 {
            let mut child = Command::new(std::env::current_exe().unwrap())
                .args([
                    "--nocapture",
                    "--exact",
                    "endpoint::tests::panic_exits_after_response_without_cleanup",
                ])
                .env(CHILD_VARIABLE, "1")
                .stdout(Stdio::null())
                .stderr(Stdio::piped())
                .spawn()
                .unwrap();
            let mut errors = BufReader::new(child.stderr.take().unwrap());
            let mut line = String::new();
            while !line.starts_with("serving ") {
                line.clear();
                assert_ne!(io::BufRead::read_line(&mut errors, &mut line).unwrap(), 0);
            }
            let server = line["serving ".len()..].trim().parse().unwrap();
            assert_eq!(
                send_request(server, "PUT /beforeCommit", "panic"),
                (204, String::new())
            );
            assert_eq!(child.wait().unwrap().code(), Some(2));
            let mut rest = String::new();
            errors.read_to_string(&mut rest).unwrap();
            assert_eq!(rest, "panic: failpoint panic: beforeCommit\n");
        }
    }
}
