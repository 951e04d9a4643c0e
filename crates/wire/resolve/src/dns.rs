//! DNS resolver for SRV and PTR records.
//!
//! Host names go through the system resolver. It cannot query SRV records and returns only one PTR
//! record, so this module queries the configured servers in turn: over UDP, and over TCP if the
//! response is truncated.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

use resolv_conf::ScopedIp;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

const RESOLV_CONF: &str = "/etc/resolv.conf";
pub(crate) const HOSTS: &str = "/etc/hosts";
const PORT: u16 = 53;
/// Maximum size of a UDP datagram.
const MAX_DATAGRAM_BYTES: usize = 65_535;

/// A failed lookup. The message is Go's, which operators know from etcd.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("lookup {name} on {server}: {cause}")]
pub struct LookupError {
    name: String,
    server: SocketAddr,
    cause: String,
}

/// A resolver that queries the servers of `/etc/resolv.conf`.
#[derive(Clone, Debug)]
pub struct Dns {
    /// The name servers; never empty.
    servers: Vec<SocketAddr>,
    /// Search domains, appended to relative names.
    search: Vec<String>,
    /// Number of dots from which a name is tried as is before the search domains.
    ndots: usize,
    /// Timeout of one query to one server.
    timeout: Duration,
    attempts: u32,
}

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    /// Targets with the lowest priority are used while any of them is available.
    pub priority: u16,
    /// Relative weight among targets of the same priority.
    pub weight: u16,
    /// The target host name, with a trailing dot.
    pub target: String,
    /// The target port.
    pub port: u16,
}

type Records = Vec<RData<'static>>;

/// Why a query returned no records.
enum QueryError {
    /// No such records exist; other servers would say the same.
    NotFound,
    /// The query failed; another server may succeed.
    Transient(String),
}

impl Dns {
    /// Creates a resolver from the system's configuration. Without one, it queries localhost, as Go
    /// does.
    pub fn system() -> Self {
        let text = std::fs::read(RESOLV_CONF).unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot read {RESOLV_CONF}");
            Vec::new()
        });
        Self::new(&text)
    }

    /// Creates a resolver from a configuration in `/etc/resolv.conf` format. Invalid lines are
    /// skipped.
    pub fn new(resolv_conf: &[u8]) -> Self {
        let (conf, _) = resolv_conf::Config::parse_with_errors(resolv_conf);
        let mut servers: Vec<SocketAddr> = conf.nameservers.iter().map(name_server).collect();
        if servers.is_empty() {
            let local: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            servers.extend(local.map(|server| SocketAddr::new(server, PORT)));
        }
        let search = conf.get_last_search_or_domain().map(ToOwned::to_owned);
        Self {
            servers,
            search: search.collect(),
            ndots: conf.ndots as usize,
            timeout: Duration::from_secs(conf.timeout.clamp(1, 30).into()),
            attempts: conf.attempts.clamp(1, 10),
        }
    }

    /// Looks up the SRV records of a name such as `_etcd-server._tcp.example.com`, sorted by
    /// ascending priority.
    pub async fn services(&self, name: &str) -> Result<Vec<SrvRecord>, LookupError> {
        let mut last = None;
        for candidate in self.candidates(name) {
            match self.query_servers(&candidate, TYPE::SRV).await {
                Ok(records) => {
                    let mut services: Vec<_> = records.iter().filter_map(service).collect();
                    services.sort_by_key(|service| service.priority);
                    return Ok(services);
                }
                Err(error) => last = Some(error),
            }
        }
        let (server, error) = last.unwrap_or((self.servers[0], QueryError::NotFound));
        Err(LookupError {
            name: name.to_owned(),
            server,
            cause: match error {
                QueryError::NotFound => "no such host".to_owned(),
                QueryError::Transient(cause) => cause,
            },
        })
    }

    /// Returns all PTR records of an address, or `None` if no server gave a result.
    pub(crate) async fn pointers(&self, address: IpAddr) -> Option<Vec<String>> {
        let records = match self.query_servers(&reverse_name(address), TYPE::PTR).await {
            Ok(records) => records,
            Err((_, QueryError::NotFound)) => Vec::new(),
            Err((_, QueryError::Transient(_))) => return None,
        };
        let name = |record: &RData<'_>| match record {
            RData::PTR(pointer) => Some(pointer.0.to_string()),
            _ => None,
        };
        Some(records.iter().filter_map(name).collect())
    }

    /// Resolves a host name or IP literal to one address. IPv4 is preferred, as in Go.
    pub async fn address(&self, host: &str) -> Result<IpAddr, LookupError> {
        let failed = |cause: &str| LookupError {
            name: host.to_owned(),
            server: self.servers[0],
            cause: cause.to_owned(),
        };
        let found = match crate::addresses(host, 0).await {
            Ok(found) => found,
            Err(error) if error.to_string().contains("Temporary failure") => {
                return Err(failed("server misbehaving"));
            }
            // Error messages vary between systems; treat any other failure as an unknown host.
            Err(_) => Vec::new(),
        };
        preferred(found.iter().map(SocketAddr::ip)).ok_or_else(|| failed("no such host"))
    }

    /// Returns the fully qualified names to try, in order.
    fn candidates(&self, name: &str) -> Vec<String> {
        let bare = name.trim_end_matches('.');
        if bare.len() < name.len() {
            return vec![bare.to_owned()];
        }
        let searched = self
            .search
            .iter()
            .map(|domain| format!("{bare}.{}", domain.trim_matches('.')))
            .filter(|name| !name.ends_with('.'));
        let unqualified = std::iter::once(bare.to_owned());
        if bare.matches('.').count() >= self.ndots {
            unqualified.chain(searched).collect()
        } else {
            searched.chain(unqualified).collect()
        }
    }

    async fn query_servers(
        &self,
        name: &str,
        kind: TYPE,
    ) -> Result<Records, (SocketAddr, QueryError)> {
        let mut last = (self.servers[0], QueryError::NotFound);
        for _ in 0..self.attempts {
            for server in &self.servers {
                let timed_out = || QueryError::Transient("i/o timeout".to_owned());
                let result =
                    tokio::time::timeout(self.timeout, query_server(*server, name, kind)).await;
                match result.unwrap_or_else(|_| Err(timed_out())) {
                    Ok(records) => return Ok(records),
                    Err(QueryError::NotFound) => return Err((*server, QueryError::NotFound)),
                    Err(error) => last = (*server, error),
                }
            }
        }
        Err(last)
    }
}

/// Returns the first IPv4 address, or else the first address. An IPv4-mapped IPv6 address counts as
/// IPv4.
fn preferred(addresses: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let mut first = None;
    for address in addresses.map(|address| address.to_canonical()) {
        if address.is_ipv4() {
            return Some(address);
        }
        first = first.or(Some(address));
    }
    first
}

/// Returns the pairs of address and name in the contents of a hosts file, without trailing dots.
pub(crate) fn hosts_entries(text: &[u8]) -> Vec<(IpAddr, String)> {
    let text = String::from_utf8_lossy(text);
    let lines = text.lines().filter_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse::<IpAddr>().ok()?.to_canonical();
        Some(words.map(move |name| (address, name.trim_end_matches('.').to_owned())))
    });
    lines.flatten().collect()
}

/// Looks up a name without a trailing dot in the contents of a hosts file.
pub(crate) fn in_hosts_file(text: &[u8], name: &str) -> Vec<IpAddr> {
    let entries = hosts_entries(text).into_iter();
    let matching = entries.filter(|(_, known)| known.eq_ignore_ascii_case(name));
    matching.map(|(address, _)| address).collect()
}

/// Returns a name server's socket address. A link-local address is scoped to the interface named
/// after it.
fn name_server(server: &ScopedIp) -> SocketAddr {
    let plain = SocketAddr::new(server.clone().into(), PORT);
    let ScopedIp::V6(_, Some(_)) = server else {
        return plain;
    };
    let scoped = (server.to_string(), PORT).to_socket_addrs();
    // An unknown interface leaves an unreachable address, which the query then reports.
    scoped
        .ok()
        .and_then(|mut found| found.next())
        .unwrap_or(plain)
}

fn transient(error: &impl ToString) -> QueryError {
    QueryError::Transient(error.to_string())
}

fn transient_io(error: &io::Error) -> QueryError {
    QueryError::Transient(go_compat::os_error(error))
}

async fn query_server(server: SocketAddr, name: &str, kind: TYPE) -> Result<Records, QueryError> {
    let id = rand::random();
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    query.questions.push(Question::new(
        Name::new(name).map_err(|error| transient(&error))?,
        QTYPE::TYPE(kind),
        QCLASS::CLASS(CLASS::IN),
        false,
    ));
    let query = query.build_bytes_vec().map_err(|error| transient(&error))?;
    let response = over_udp(server, &query, id, name)
        .await
        .map_err(|error| transient_io(&error))?;
    match parse_response(&response, id, name, kind)? {
        Some(records) => Ok(records),
        None => {
            let response = over_tcp(server, &query).await;
            let response = response.map_err(|error| transient_io(&error))?;
            let records = parse_response(&response, id, name, kind)?;
            records.ok_or_else(|| QueryError::Transient("server misbehaving".to_owned()))
        }
    }
}

/// Sends a query and waits for the matching response, ignoring other datagrams.
async fn over_udp(server: SocketAddr, query: &[u8], id: u16, name: &str) -> io::Result<Vec<u8>> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let is_match = Packet::parse(&buffer[..length]).is_ok_and(|p| is_response_to(&p, id, name));
        if is_match {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(query).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// Returns whether `packet` is the response to the query with this ID and name.
fn is_response_to(packet: &Packet<'_>, id: u16, name: &str) -> bool {
    let same = |question: &Question<'_>| question.qname.to_string().eq_ignore_ascii_case(name);
    packet.id() == id
        && packet.has_flags(PacketFlag::RESPONSE)
        && packet.questions.first().is_some_and(same)
}

/// Parses a response's records of one kind. Returns `None` if it is truncated.
fn parse_response(
    response: &[u8],
    id: u16,
    name: &str,
    kind: TYPE,
) -> Result<Option<Records>, QueryError> {
    let packet = Packet::parse(response).map_err(|error| transient(&error))?;
    if !is_response_to(&packet, id, name) {
        return Err(QueryError::Transient("server misbehaving".to_owned()));
    }
    if packet.has_flags(PacketFlag::TRUNCATION) {
        return Ok(None);
    }
    match packet.rcode() {
        RCODE::NoError => {}
        RCODE::NameError => return Err(QueryError::NotFound),
        _ => return Err(QueryError::Transient("server misbehaving".to_owned())),
    }
    let answers = packet.answers.into_iter().map(|record| record.rdata);
    let matching = answers.filter(|data| data.type_code() == kind);
    let records: Records = matching.map(RData::into_owned).collect();
    if records.is_empty() {
        return Err(QueryError::NotFound);
    }
    Ok(Some(records))
}

fn service(record: &RData<'_>) -> Option<SrvRecord> {
    let RData::SRV(srv) = record else {
        return None;
    };
    Some(SrvRecord {
        priority: srv.priority,
        weight: srv.weight,
        target: format!("{}.", srv.target),
        port: srv.port,
    })
}

/// Returns the name that has the PTR records of an address.
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let reversed = Ipv4Addr::from_bits(address.to_bits().swap_bytes());
            format!("{reversed}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            let labels = digits.chars().rev().flat_map(|digit| [digit, '.']);
            labels.chain("ip6.arpa".chars()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_order_follows_resolv_conf() {
        let dns = Dns::new(
            b"nameserver 10.0.0.1\nnameserver ::1\nsearch a.test b.test.\noptions ndots:2\n",
        );
        let first: SocketAddr = "10.0.0.1:53".parse().unwrap();
        assert_eq!(dns.servers, [first, "[::1]:53".parse().unwrap()]);
        assert_eq!(dns.candidates("x"), ["x.a.test", "x.b.test", "x"]);
        assert_eq!(
            dns.candidates("_s._tcp.x"),
            ["_s._tcp.x", "_s._tcp.x.a.test", "_s._tcp.x.b.test"]
        );
        assert_eq!(dns.candidates("x.y.z."), ["x.y.z"]);
        let nothing = Dns::new(b"");
        assert_eq!(nothing.servers[0], "127.0.0.1:53".parse().unwrap());
        assert_eq!(nothing.candidates("x.y"), ["x.y"]);
    }

    #[test]
    fn link_local_server_is_scoped_to_its_interface() {
        let dns = Dns::new(b"nameserver fe80::1%lo\nnameserver fe80::1%nowhere\n");
        let scopes = dns.servers.iter().map(|server| match server {
            SocketAddr::V6(server) => server.scope_id(),
            SocketAddr::V4(_) => panic!("{server}"),
        });
        assert_eq!(scopes.collect::<Vec<_>>(), [1, 0]);
    }

    #[test]
    fn resolves_names_from_hosts_file() {
        let hosts = b"# a\n::1 m1\n10.0.0.1\tM1.test m1 # m9\nx m2\nfd00::2 m3.test.\n\xff\n";
        let find =
            |name| preferred(in_hosts_file(hosts, name).into_iter()).map(|ip| ip.to_string());
        assert_eq!(find("m1").unwrap(), "10.0.0.1");
        assert_eq!(find("m1.test").unwrap(), "10.0.0.1");
        assert_eq!(find("m3.test").unwrap(), "fd00::2");
        assert_eq!(find("m2"), None);
        assert_eq!(find("m9"), None);
    }

    #[tokio::test]
    async fn silent_server_does_not_mean_that_an_address_has_no_names() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let dns = Dns {
            servers: vec![silent.local_addr().unwrap()],
            timeout: Duration::from_millis(10),
            ..Dns::new(b"")
        };
        assert_eq!(dns.pointers(Ipv4Addr::LOCALHOST.into()).await, None);
    }

    #[test]
    fn reverse_names_list_the_address_backwards() {
        let name = |address: &str| reverse_name(address.parse().unwrap());
        assert_eq!(name("10.1.2.3"), "3.2.1.10.in-addr.arpa");
        let zeros = "0.".repeat(28);
        assert_eq!(name("fd00::1a"), format!("a.1.{zeros}d.f.ip6.arpa"));
    }

    #[test]
    fn rejects_arbitrary_bytes() {
        for length in 0..64_u8 {
            let bytes: Vec<u8> = (0..length).map(|at| at.wrapping_mul(37) ^ length).collect();
            assert!(parse_response(&bytes, 1, "x", TYPE::SRV).is_err());
        }
    }
}
