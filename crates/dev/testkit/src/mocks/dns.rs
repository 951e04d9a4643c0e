//! Test DNS server with configurable records.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use simple_dns::rdata::{A, PTR, RData, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use tempfile::TempDir;

use crate::skip::Skip;
use primitives::Rng;

/// Maximum size of a UDP response; a longer one is truncated and needs TCP.
const MAX_DATAGRAM_BYTES: usize = 512;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// DNS records by name (lower case, no trailing dot). Any other name yields NXDOMAIN.
#[derive(Clone, Debug, Default)]
pub struct Zone {
    hosts: BTreeMap<String, Ipv4Addr>,
    services: BTreeMap<String, Vec<(u16, String)>>,
    pointers: BTreeMap<String, Vec<String>>,
    /// Names whose queries get no response.
    silent: Vec<String>,
    /// Extra `/etc/hosts` lines for processes that use this server.
    hosts_file: String,
}

impl Zone {
    /// Adds an A record.
    pub fn host(mut self, name: &str, address: Ipv4Addr) -> Self {
        self.hosts.insert(name.to_owned(), address);
        self
    }

    /// Adds an address only to the hosts file of processes started through [`DnsServer::wrapper`],
    /// not to DNS.
    pub fn host_in_file(mut self, name: &str, address: Ipv4Addr) -> Self {
        let line = format!("{address} {name}\n");
        self.hosts_file.push_str(&line);
        self
    }

    /// Adds an SRV record.
    pub fn service(mut self, name: &str, port: u16, target: &str) -> Self {
        let records = self.services.entry(name.to_owned()).or_default();
        records.push((port, target.to_owned()));
        self
    }

    /// Adds a PTR record.
    pub fn pointer(mut self, address: Ipv4Addr, target: &str) -> Self {
        let reversed = Ipv4Addr::from_bits(address.to_bits().swap_bytes());
        let records = self.pointers.entry(format!("{reversed}.in-addr.arpa"));
        records.or_default().push(target.to_owned());
        self
    }

    /// Drops all queries for a name.
    pub fn silent(mut self, name: &str) -> Self {
        self.silent.push(name.to_owned());
        self
    }

    /// Returns the response to a query. With `datagram`, an oversized response is truncated.
    fn respond(&self, packet: &[u8], datagram: bool) -> Option<Vec<u8>> {
        let query = Packet::parse(packet).ok()?;
        let question = query.questions.first()?.clone();
        let name = question.qname.to_string().to_lowercase();
        if self.silent.contains(&name) {
            return None;
        }
        let mut reply = Packet::new_reply(query.id());
        reply.questions.push(question.clone());
        let mut add = |data: RData<'static>| {
            let record =
                ResourceRecord::new(question.qname.clone().into_owned(), CLASS::IN, 60, data);
            reply.answers.push(record);
        };
        let kind: u16 = question.qtype.into();
        let address = self.hosts.get(&name);
        let services = self.services.get(&name);
        let pointers = self.pointers.get(&name);
        match kind {
            1 => address.iter().for_each(|ip| add(RData::A(A::from(**ip)))),
            12 => pointers.into_iter().flatten().for_each(|target| {
                add(RData::PTR(PTR(Name::new_unchecked(target).into_owned())));
            }),
            33 => services.into_iter().flatten().for_each(|(port, target)| {
                add(RData::SRV(SRV {
                    priority: 0,
                    weight: 0,
                    port: *port,
                    target: Name::new_unchecked(target).into_owned(),
                }));
            }),
            _ => {}
        }
        if address.is_none() && services.is_none() && pointers.is_none() {
            *reply.rcode_mut() = RCODE::NameError;
        }
        let whole = reply.build_bytes_vec().ok()?;
        if !datagram || whole.len() <= MAX_DATAGRAM_BYTES {
            return Some(whole);
        }
        reply.answers.clear();
        reply.set_flags(PacketFlag::TRUNCATION);
        reply.build_bytes_vec().ok()
    }
}

/// A running server.
#[derive(Debug)]
pub struct DnsServer {
    address: SocketAddr,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    home: TempDir,
}

impl DnsServer {
    /// Starts a server on a free port of 127.0.0.1.
    ///
    /// # Panics
    /// If no port is available.
    pub fn start(zone: &Zone) -> Self {
        Self::bind(zone, SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).expect("there is a free port")
    }

    /// Starts a server for processes launched through [`DnsServer::wrapper`]. `resolv.conf` cannot
    /// specify a port, so the server listens on port 53 of a random loopback address.
    pub fn for_child_processes(zone: &Zone) -> Result<Self, Skip> {
        crate::root::require()?;
        let seed = std::time::UNIX_EPOCH
            .elapsed()
            .map_or(0, |time| time.as_nanos() as u64);
        let mut rng = Rng::new(seed ^ u64::from(std::process::id()));
        let mut part = || rng.between(1, 250) as u8;
        let ip = Ipv4Addr::new(127, part(), part(), part());
        let server = Self::bind(zone, SocketAddr::from((ip, 53)))
            .map_err(|error| Skip::new(format!("no DNS server at {ip}: {error}")))?;
        let wrapper = server.wrapper();
        let status = Command::new(&wrapper[0])
            .args(&wrapper[1..])
            .arg("true")
            .stderr(Stdio::null())
            .status();
        match status {
            Ok(status) if status.success() => Ok(server),
            _ => Err(Skip::new("cannot bind-mount resolv.conf")),
        }
    }

    fn bind(zone: &Zone, address: SocketAddr) -> std::io::Result<Self> {
        let udp = UdpSocket::bind(address)?;
        let address = udp.local_addr()?;
        let tcp = TcpListener::bind(address)?;
        udp.set_read_timeout(Some(POLL_INTERVAL))?;
        tcp.set_nonblocking(true)?;
        let home = TempDir::with_prefix("stele-dns-")?;
        let conf = format!("nameserver {}\n", address.ip());
        std::fs::write(home.path().join("resolv.conf"), conf)?;
        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        std::fs::write(home.path().join("hosts"), hosts + "\n" + &zone.hosts_file)?;
        let stop = Arc::new(AtomicBool::new(false));
        let datagrams = {
            let zone = zone.clone();
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || serve_datagrams(&zone, &udp, &stop))
        };
        let streams = {
            let zone = zone.clone();
            let stop = Arc::clone(&stop);
            std::thread::spawn(move || serve_streams(&zone, &tcp, &stop))
        };
        Ok(Self {
            address,
            stop,
            threads: vec![datagrams, streams],
            home,
        })
    }

    /// Returns the listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the listen address without the port.
    pub fn ip(&self) -> IpAddr {
        self.address.ip()
    }

    /// Returns a command prefix that runs a command in a mount namespace where `/etc/resolv.conf`
    /// points to this server and `/etc/hosts` includes the zone's entries.
    pub fn wrapper(&self) -> Vec<String> {
        let script = "mount --bind \"$0/resolv.conf\" /etc/resolv.conf \
            && mount --bind \"$0/hosts\" /etc/hosts && exec \"$@\"";
        let words = ["unshare", "--mount", "sh", "-c", script];
        let mut words: Vec<String> = words.iter().map(ToString::to_string).collect();
        words.push(self.home.path().display().to_string());
        words
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic in the thread has already been printed.
            let _ = thread.join();
        }
    }
}

fn serve_datagrams(zone: &Zone, socket: &UdpSocket, stop: &AtomicBool) {
    let mut buffer = [0; 4096];
    while !stop.load(Ordering::Relaxed) {
        if let Ok((length, from)) = socket.recv_from(&mut buffer)
            && let Some(response) = zone.respond(&buffer[..length], true)
        {
            // The client may be gone.
            let _ = socket.send_to(&response, from);
        }
    }
}

fn serve_streams(zone: &Zone, listener: &TcpListener, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        match listener.accept() {
            Ok((stream, _)) => {
                // The client may be gone.
                let _ = serve_connection(zone, stream);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(POLL_INTERVAL);
            }
            Err(_) => return,
        }
    }
}

fn serve_connection(zone: &Zone, mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(Duration::from_secs(2)))?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut query = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut query)?;
    let response = zone.respond(&query, false).unwrap_or_default();
    stream.write_all(&(response.len() as u16).to_be_bytes())?;
    stream.write_all(&response)
}
