//! TCP connection forwarding.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::picker::{Picker, Remote};

/// Maximum number of connections queued for a busy thread. Further ones wait in the kernel's
/// backlog.
const MAX_QUEUED_CONNECTIONS: usize = 64;
/// Size of the copy buffer for each direction of a connection.
const COPY_BUFFER_BYTES: usize = 32 << 10;
/// A member that does not accept a connection within this time counts as down.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// TCP keep-alive period, as in Go.
const TCP_KEEPALIVE_PERIOD: Duration = Duration::from_secs(15);
/// Delay after a failed accept, which usually means that file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts and forwards connections forever. Unreachable members are retried at intervals of
/// `retry`.
pub(super) fn run(
    listener: &TcpListener,
    picker: Picker,
    retry: Duration,
    threads: usize,
) -> io::Result<()> {
    let picker = Arc::new(picker);
    let mut workers = Vec::new();
    for number in 0..threads {
        let (queue, connections) = mpsc::channel(MAX_QUEUED_CONNECTIONS);
        workers.push(queue);
        let picker = Arc::clone(&picker);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let work = async move {
            if number == 0 {
                tokio::spawn(retry_inactive(Arc::clone(&picker), retry));
            }
            serve(connections, picker, retry).await;
        };
        std::thread::Builder::new()
            .name(format!("gateway-{number}"))
            .spawn(move || runtime.block_on(work))?;
    }
    for worker in workers.iter().cycle() {
        let connection = loop {
            match listener.accept() {
                Ok((connection, _)) => break connection,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    std::thread::sleep(ACCEPT_RETRY_DELAY);
                }
            }
        };
        worker
            .blocking_send(connection)
            .map_err(|_| io::Error::other("a worker thread has exited"))?;
    }
    Ok(())
}

async fn serve(
    mut connections: mpsc::Receiver<std::net::TcpStream>,
    picker: Arc<Picker>,
    retry: Duration,
) {
    while let Some(connection) = connections.recv().await {
        let nonblocking = connection.set_nonblocking(true);
        match nonblocking.and_then(|()| TcpStream::from_std(connection)) {
            Ok(client) => {
                tokio::spawn(forward(client, Arc::clone(&picker), retry));
            }
            Err(error) => tracing::warn!(%error, "cannot serve a connection"),
        }
    }
}

/// Forwards a client's connection to a member, or closes it if no member is reachable.
async fn forward(mut client: TcpStream, picker: Arc<Picker>, retry: Duration) {
    let mut member = dial_active(&picker, retry).await;
    if member.is_none() {
        member = dial_any(&picker).await;
    }
    let Some(mut member) = member else {
        return;
    };
    set_socket_options(&client);
    // If either side fails, the other sees its connection close.
    let _ = tokio::io::copy_bidirectional_with_sizes(
        &mut client,
        &mut member,
        COPY_BUFFER_BYTES,
        COPY_BUFFER_BYTES,
    )
    .await;
}

/// Dials active members until one accepts, and deactivates those that do not.
async fn dial_active(picker: &Picker, retry: Duration) -> Option<TcpStream> {
    loop {
        let remote = picker.pick()?;
        match dial(&remote).await {
            Ok(member) => return Some(member),
            Err(error) => deactivate(&remote, retry, &error),
        }
    }
}

fn deactivate(remote: &Remote, retry: Duration, error: &str) {
    remote.set_active(false);
    tracing::warn!(
        address = remote.address(),
        interval = %logging::GoDuration(retry),
        error,
        "deactivated endpoint"
    );
}

/// Dials all members at once and returns the first connection. With no member active, waiting for `--retry-delay` would
/// only prolong the outage. The slower dials continue, so every member that is back gets activated.
async fn dial_any(picker: &Picker) -> Option<TcpStream> {
    let (connected, mut connections) = mpsc::channel(1);
    for remote in picker.remotes() {
        let remote = Arc::clone(remote);
        let connected = connected.clone();
        tokio::spawn(async move {
            if let Ok(member) = activate(&remote).await {
                // Only the first connection is used.
                let _ = connected.try_send(member);
            }
        });
    }
    drop(connected);
    connections.recv().await
}

/// Dials an inactive member and activates it on success.
async fn activate(remote: &Remote) -> Result<TcpStream, String> {
    let member = dial(remote).await?;
    if !remote.is_active() {
        remote.set_active(true);
        tracing::info!(address = remote.address(), "activated");
    }
    Ok(member)
}

/// Connects to a member. Errors use Go's wording.
async fn dial(remote: &Remote) -> Result<TcpStream, String> {
    let address = remote.address();
    let connect = async {
        let (host, port) = go_compat::parse_host_port(address).map_err(io::Error::other)?;
        resolve::connect(host, port, None).await
    };
    match tokio::time::timeout(DIAL_TIMEOUT, connect).await {
        Ok(Ok(member)) => {
            set_socket_options(&member);
            Ok(member)
        }
        Ok(Err(error)) => Err(format!(
            "dial tcp {address}: connect: {}",
            go_compat::os_error(&error)
        )),
        Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
    }
}

/// Sets Go's default socket options. Failures are ignored.
fn set_socket_options(connection: &TcpStream) {
    let _ = connection.set_nodelay(true);
    let keepalive = TcpKeepalive::new()
        .with_time(TCP_KEEPALIVE_PERIOD)
        .with_interval(TCP_KEEPALIVE_PERIOD);
    let _ = SockRef::from(connection).set_tcp_keepalive(&keepalive);
}

/// Periodically dials the inactive members and reactivates those that accept.
async fn retry_inactive(picker: Arc<Picker>, retry: Duration) {
    loop {
        tokio::time::sleep(retry).await;
        let inactive = picker.remotes().iter().filter(|remote| !remote.is_active());
        for remote in inactive {
            let remote = remote.clone();
            tokio::spawn(async move {
                if let Err(error) = activate(&remote).await {
                    tracing::warn!(
                        address = remote.address(),
                        interval = %logging::GoDuration(retry),
                        error,
                        "failed to activate endpoint (stay inactive for another interval)"
                    );
                }
            });
        }
    }
}
