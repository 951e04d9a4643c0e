//! Assertions on a process that serves no clients. It needs [`crate::Builder::metrics_port`].

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::{Server, web};

/// How long a silent port is observed. On a busy machine this can hide a fault, but it cannot fail a
/// test.
const SILENCE: Duration = Duration::from_millis(750);

/// Asserts that the client port accepts connections, but responds neither to HTTP/1 nor to HTTP/2.
///
/// # Panics
/// If it does not, or if the metrics port does not report the process as alive and unready.
pub fn assert_silent(server: &Server) {
    assert_alive_and_unready(server);
    for request in [
        "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let exchange = || {
            let mut stream = TcpStream::connect(server.endpoint())?;
            stream.set_read_timeout(Some(SILENCE))?;
            stream.write_all(request.as_bytes())?;
            stream.read(&mut [0])
        };
        let result = exchange().map_err(|error| error.kind());
        assert_eq!(result, Err(ErrorKind::WouldBlock), "{request}");
    }
}

/// Asserts that the client port refuses connections.
///
/// # Panics
/// If it does not, or if the metrics port does not report the process as alive and unready.
pub fn assert_refuses(server: &Server) {
    assert_alive_and_unready(server);
    let error = TcpStream::connect(server.endpoint()).err();
    assert_eq!(
        error.map(|it| it.kind()),
        Some(ErrorKind::ConnectionRefused)
    );
}

fn assert_alive_and_unready(server: &Server) {
    let status = |path| web::get(&server.metrics_endpoint(), path).status;
    let paths = ["/livez", "/health?serializable=true", "/readyz", "/health"];
    assert_eq!(paths.map(status), [200, 200, 503, 503]);
}
