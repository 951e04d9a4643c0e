//! Connections on their way through.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::picker::{Picker, Remote};

/// Connections that wait for a busy thread; more wait in the kernel.
const QUEUE: usize = 64;
/// Bytes on their way, for each direction of a connection.
const BUFFER: usize = 32 << 10;
/// A member that does not answer for so long is taken for gone.
const DIAL_LIMIT: Duration = Duration::from_secs(5);
/// A silent connection is probed this often, as Go does.
const PROBES: Duration = Duration::from_secs(15);
/// Pause after a failed accept, most likely for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Takes connections for ever. Members that could not be reached are tried again every `retry`.
pub(super) fn run(listener: &TcpListener, picker: Picker, retry: Duration) -> io::Result<()> {
    let picker = Arc::new(picker);
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    let mut workers = Vec::new();
    for number in 0..count {
        let (queue, connections) = mpsc::channel(QUEUE);
        workers.push(queue);
        let picker = Arc::clone(&picker);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let work = async move {
            if number == 0 {
                tokio::spawn(revive(Arc::clone(&picker), retry));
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
                    std::thread::sleep(ACCEPT_PAUSE);
                }
            }
        };
        worker
            .blocking_send(connection)
            .map_err(|_| io::Error::other("a thread has ended"))?;
    }
    Ok(())
}

async fn serve(
    mut connections: mpsc::Receiver<std::net::TcpStream>,
    picker: Arc<Picker>,
    retry: Duration,
) {
    while let Some(connection) = connections.recv().await {
        let settled = connection.set_nonblocking(true);
        match settled.and_then(|()| TcpStream::from_std(connection)) {
            Ok(client) => {
                tokio::spawn(carry(client, Arc::clone(&picker), retry));
            }
            Err(error) => tracing::warn!(%error, "cannot serve a connection"),
        }
    }
}

/// Connects a client with a member; closes its connection if there is none.
async fn carry(mut client: TcpStream, picker: Arc<Picker>, retry: Duration) {
    let mut member = dial_active(&picker, retry).await;
    if member.is_none() {
        member = dial_any(&picker).await;
    }
    if let Some(mut member) = member {
        prepare(&client);
        // Whichever side fails, the other one notices by the end of its connection.
        let _ = tokio::io::copy_bidirectional_with_sizes(&mut client, &mut member, BUFFER, BUFFER)
            .await;
    }
}

/// Dials active members until one accepts, and deactivates those that do not.
async fn dial_active(picker: &Picker, retry: Duration) -> Option<TcpStream> {
    loop {
        let remote = picker.pick()?;
        match dial(&remote).await {
            Ok(member) => return Some(member),
            Err(error) => {
                remote.set_active(false);
                tracing::warn!(
                    address = remote.address(),
                    interval = %logging::GoDuration(retry),
                    error,
                    "deactivated endpoint"
                );
            }
        }
    }
}

/// Dials all members at once and returns the first connection. With no member active, waiting for `--retry-delay` would
/// only prolong the outage. The slower dials continue, so every member that is back gets activated.
async fn dial_any(picker: &Picker) -> Option<TcpStream> {
    let (connected, mut connections) = mpsc::channel(1);
    for remote in picker.remotes() {
        let (remote, connected) = (Arc::clone(remote), connected.clone());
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

/// The error is Go's text.
async fn dial(remote: &Remote) -> Result<TcpStream, String> {
    let address = remote.address();
    match tokio::time::timeout(DIAL_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(member)) => {
            prepare(&member);
            Ok(member)
        }
        Ok(Err(error)) => Err(format!(
            "dial tcp {address}: connect: {}",
            gotext::os_error(&error)
        )),
        Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
    }
}

/// As Go sets up its connections. One that cannot be is used as it is.
fn prepare(connection: &TcpStream) {
    let _ = connection.set_nodelay(true);
    let keepalive = TcpKeepalive::new().with_time(PROBES).with_interval(PROBES);
    let _ = SockRef::from(connection).set_tcp_keepalive(&keepalive);
}

/// Looks now and then whether members are back.
async fn revive(picker: Arc<Picker>, retry: Duration) {
    loop {
        tokio::time::sleep(retry).await;
        let gone = picker.remotes().iter().filter(|remote| !remote.is_active());
        for remote in gone {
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
