//! TLS tunnels: plaintext loopback ports in front of TLS listeners, for clients without TLS.

use tls::{ClientOptions, ClientTls, Protocol, TlsFiles};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::Cluster;
use crate::ports::Port;

/// The tunnels to the members of a cluster. They stop accepting connections on drop.
#[derive(Debug)]
pub struct Tunnels {
    tasks: Vec<JoinHandle<()>>,
    _ports: Vec<Port>,
}

impl Drop for Tunnels {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl Tunnels {
    /// Routes the test's clients to the members through TLS, with the client certificate in
    /// `files`. The tunnels run on the current tokio runtime.
    ///
    /// # Panics
    /// If the files are invalid.
    pub async fn start(cluster: &mut Cluster, files: &TlsFiles) -> Self {
        let options = ClientOptions {
            http2: true,
            ..ClientOptions::default()
        };
        let tls = ClientTls::new(files, &Protocol::default(), options).expect("good certificates");
        let mut tasks = Vec::new();
        let mut ports = Vec::new();
        for server in &mut cluster.servers {
            let port = Port::reserve();
            let listener = TcpListener::bind(("127.0.0.1", port.number())).await;
            let listener = listener.expect("a reserved port can be listened on");
            let to = server.endpoint();
            server.set_proxy_url(format!("http://127.0.0.1:{}", port.number()));
            tasks.push(tokio::spawn(listen(listener, to, tls.clone())));
            ports.push(port);
        }
        Self {
            tasks,
            _ports: ports,
        }
    }
}

async fn listen(listener: TcpListener, to: String, tls: ClientTls) {
    while let Ok((client, _)) = listener.accept().await {
        let to = to.clone();
        let tls = tls.clone();
        tokio::spawn(async move {
            // The client sees a failure as a closed connection.
            let _ = forward(client, &to, &tls).await;
        });
    }
}

async fn forward(mut client: TcpStream, to: &str, tls: &ClientTls) -> std::io::Result<()> {
    let server = TcpStream::connect(to).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let mut server = tls.connect(server, "127.0.0.1").await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
