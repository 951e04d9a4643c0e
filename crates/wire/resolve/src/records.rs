//! SRV and PTR records, through `hickory-resolver`.
//!
//! Host names go through the system resolver, which cannot query SRV records and returns only one
//! PTR record.
//!
//! This module decides which name to ask of which server, because the library's `Resolver` loses
//! records that etcd finds. It gives all servers one deadline, so a silent server hides the next,
//! unless it asks both at once and takes a public server's "no such name" for the answer. It also
//! names every loopback address `localhost` without asking.
//!
//! The library cannot reach a name server at a link-local IPv6 address. There is no cache, and as
//! with Go, DNSSEC requires a validating server.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{NameServerConfig, ResolverOpts};
use hickory_resolver::net::xfer::{DnsHandle as _, FirstAnswer as _};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};
use resolv_conf::{Config, ScopedIp};

use crate::sockets::Sockets;

const PORT: u16 = 53;
/// How often each server is asked at most, whatever `resolv.conf` says.
const MAX_ATTEMPTS: u32 = 10;
const NO_SUCH_HOST: &str = "no such host";
const MISBEHAVING: &str = "server misbehaving";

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
    /// There is at least one.
    servers: Vec<SocketAddr>,
    config: Config,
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

/// The records from a server, which are none for an unknown name, or why it has not answered.
type Answer = Result<Vec<RData>, NetError>;

impl Dns {
    /// Creates a resolver from the system's configuration. Without one, it queries localhost, as Go
    /// does.
    pub fn system() -> Self {
        Self::parse(&std::fs::read("/etc/resolv.conf").unwrap_or_default())
    }

    /// Ignores invalid entries. Hickory's reader discards the whole file for one search domain such
    /// as `(none)`.
    fn parse(file: &[u8]) -> Self {
        let (config, _) = Config::parse_with_errors(file);
        let address = |ip: &ScopedIp| (ip.to_string(), PORT).to_socket_addrs().ok()?.next();
        let mut servers: Vec<_> = config.nameservers.iter().filter_map(address).collect();
        if servers.is_empty() {
            servers.push((Ipv4Addr::LOCALHOST, PORT).into());
            servers.push((Ipv6Addr::LOCALHOST, PORT).into());
        }
        Self { servers, config }
    }

    /// Looks up the SRV records of a name such as `_etcd-server._tcp.example.com`, sorted by
    /// ascending priority.
    pub async fn services(&self, name: &str) -> Result<Vec<SrvRecord>, LookupError> {
        let mut error = self.error(name, NO_SUCH_HOST);
        for candidate in self.candidates(name) {
            let (server, answer) = self.ask_in_order(candidate, RecordType::SRV).await;
            let records = answer.iter().flatten();
            let mut services: Vec<_> = records.filter_map(service).collect();
            if !services.is_empty() {
                services.sort_by_key(|service| service.priority);
                return Ok(services);
            }
            error.server = server;
            error.cause = match answer {
                Ok(_) => NO_SUCH_HOST.to_owned(),
                Err(NetError::Timeout) => "i/o timeout".to_owned(),
                Err(NetError::Io(cause)) => go_compat::os_error(&cause),
                Err(_) => MISBEHAVING.to_owned(),
            };
        }
        Err(error)
    }

    /// Returns all PTR records of an address, or `None` if no server has answered.
    pub(crate) async fn pointers(&self, address: IpAddr) -> Option<Vec<String>> {
        let (_, answer) = self.ask_in_order(address.into(), RecordType::PTR).await;
        Some(answer.ok()?.iter().filter_map(pointer).collect())
    }

    /// Resolves a host name or IP literal to one address. IPv4 is preferred, as in Go.
    pub async fn address(&self, host: &str) -> Result<IpAddr, LookupError> {
        let found = match crate::addresses(host, 0).await {
            Ok(found) => found,
            Err(error) if error.to_string().contains("Temporary failure") => {
                return Err(self.error(host, MISBEHAVING));
            }
            // Error messages vary between systems; treat any other failure as an unknown host.
            Err(_) => Vec::new(),
        };
        let addresses = found.iter().map(|address| address.ip().to_canonical());
        let preferred = addresses.min_by_key(IpAddr::is_ipv6);
        preferred.ok_or_else(|| self.error(host, NO_SUCH_HOST))
    }

    fn error(&self, name: &str, cause: &str) -> LookupError {
        LookupError {
            name: name.to_owned(),
            server: self.servers[0],
            cause: cause.to_owned(),
        }
    }

    /// Returns the fully qualified names to try, in order.
    fn candidates(&self, name: &str) -> Vec<Name> {
        let Ok(name) = name.parse::<Name>() else {
            return Vec::new();
        };
        if name.is_fqdn() {
            return vec![name];
        }
        let search = self.config.get_last_search_or_domain();
        let valid = search.filter_map(|domain| Name::from_str_relaxed(domain).ok());
        let mut domains: Vec<_> = valid.collect();
        let is_tried_first = u32::from(name.num_labels()) > self.config.ndots;
        let position = if is_tried_first { 0 } else { domains.len() };
        domains.insert(position, Name::root());
        let qualify = |domain| name.clone().append_domain(domain).ok();
        domains.iter().filter_map(qualify).collect()
    }

    /// Returns the first server that answers with its answer, or else the last with its failure.
    async fn ask_in_order(&self, name: Name, kind: RecordType) -> (SocketAddr, Answer) {
        let query = Query::query(name, kind);
        let mut last = (self.servers[0], Err(NetError::Timeout));
        for _ in 0..self.config.attempts.clamp(1, MAX_ATTEMPTS) {
            for &server in &self.servers {
                last = (server, self.ask(server, query.clone()).await);
                if last.1.is_ok() {
                    return last;
                }
            }
        }
        last
    }

    async fn ask(&self, server: SocketAddr, query: Query) -> Answer {
        let mut options = ResolverOpts::default();
        options.timeout = Duration::from_secs(self.config.timeout.max(1).into());
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let pool =
            NameServerPool::from_config([self.protocols(server)], context, Sockets::to(server));
        // As in Go, EDNS is always on. Without it, the library drops answers above 512 bytes.
        let request = DnsRequestOptions::default();
        let response = pool.lookup(query, request).first_answer().await;
        match response.and_then(|response| Ok(DnsError::from_response(response)?)) {
            Ok(response) => {
                let records = response.into_message().answers.into_iter();
                Ok(records.map(|record| record.data).collect())
            }
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    fn protocols(&self, server: SocketAddr) -> NameServerConfig {
        let mut protocols = if self.config.use_vc {
            NameServerConfig::tcp(server.ip())
        } else {
            NameServerConfig::udp_and_tcp(server.ip())
        };
        for connection in &mut protocols.connections {
            connection.port = server.port();
        }
        protocols
    }
}

fn service(record: &RData) -> Option<SrvRecord> {
    let RData::SRV(srv) = record else {
        return None;
    };
    Some(SrvRecord {
        priority: srv.priority,
        weight: srv.weight,
        target: srv.target.to_ascii(),
        port: srv.port,
    })
}

/// Returns the name in a PTR record, without its trailing dot.
pub(crate) fn pointer(record: &RData) -> Option<String> {
    let RData::PTR(name) = record else {
        return None;
    };
    Some(name.0.to_ascii().trim_end_matches('.').to_owned())
}

#[cfg(test)]
mod tests {
    use hickory_resolver::Resolver;
    use hickory_resolver::config::{ResolverConfig, ServerOrderingStrategy};
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::Record;
    use hickory_resolver::proto::rr::rdata::SRV;
    use hickory_resolver::system_conf::parse_resolv_conf;
    use tokio::net::UdpSocket;

    use super::*;

    const SERVICE: &str = "_etcd-server._tcp.a.test.";
    /// The number of SRV records in an answer, which then exceeds 512 bytes.
    const RECORDS: u16 = 20;
    const QUICK: &str = "options timeout:1 attempts:10";

    /// Starts a server that responds with `code` after `delay`, or never.
    async fn slow_server(code: Option<ResponseCode>, delay: Duration) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let Some(code) = code else { continue };
                let query = Message::from_vec(&buffer[..length]).unwrap();
                let mut response = query.into_response();
                response.metadata.response_code = code;
                for port in (0..RECORDS).filter(|_| code == ResponseCode::NoError) {
                    let data = RData::SRV(SRV::new(0, 0, port, "m_1.a.test.".parse().unwrap()));
                    response.add_answer(Record::from_rdata(SERVICE.parse().unwrap(), 60, data));
                }
                tokio::time::sleep(delay).await;
                let _ = socket.send_to(&response.to_vec().unwrap(), client).await;
            }
        });
        address
    }

    async fn server(code: Option<ResponseCode>) -> SocketAddr {
        slow_server(code, Duration::ZERO).await
    }

    fn with_servers(servers: Vec<SocketAddr>, options: &str) -> Dns {
        let config = Config::parse(options).unwrap();
        Dns { servers, config }
    }

    /// Returns whether the library's own resolver finds the records. Once it does in all these
    /// tests, it can take over.
    async fn library_finds(dns: &Dns) -> bool {
        let mut options = ResolverOpts::default();
        options.timeout = Duration::from_secs(1);
        options.attempts = 0;
        options.num_concurrent_reqs = 1;
        options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
        let servers = dns.servers.iter().map(|server| dns.protocols(*server));
        let config = ResolverConfig::from_parts(None, Vec::new(), servers.collect());
        let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let library = builder.with_options(options).build().unwrap();
        library.srv_lookup(SERVICE).await.is_ok()
    }

    #[tokio::test]
    async fn a_silent_or_failing_server_does_not_hide_the_next() {
        for code in [None, Some(ResponseCode::Refused)] {
            let working = server(Some(ResponseCode::NoError)).await;
            let dns = with_servers(vec![server(code).await, working], QUICK);
            let found = dns.services(SERVICE).await.unwrap();
            assert_eq!(found.len(), usize::from(RECORDS));
            assert_eq!(found[0].target, "m_1.a.test.");
            assert!(!library_finds(&dns).await);
        }
    }

    #[tokio::test]
    async fn a_closed_port_is_noticed() {
        // A connected socket reserves its port, and the system refuses all other senders.
        let closed = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = closed.local_addr().unwrap();
        closed.connect(address).await.unwrap();
        let mut dns = with_servers(vec![address], "options timeout:60 attempts:1");
        let error = dns.services(SERVICE).await.unwrap_err();
        assert_eq!(error.cause, "connection refused");
        dns.servers.push(server(Some(ResponseCode::NoError)).await);
        assert!(dns.services(SERVICE).await.is_ok());
        assert!(!library_finds(&dns).await);
    }

    #[tokio::test]
    async fn a_slow_server_gets_the_whole_timeout() {
        let slow = slow_server(Some(ResponseCode::NoError), Duration::from_secs(3)).await;
        let unaware = server(Some(ResponseCode::NXDomain)).await;
        let dns = with_servers(vec![slow, unaware], "options timeout:60");
        assert!(dns.services(SERVICE).await.is_ok());
    }

    #[tokio::test]
    async fn only_an_answer_means_that_there_are_no_records() {
        let address = Ipv4Addr::LOCALHOST.into();
        let silent = with_servers(vec![server(None).await], "options timeout:1 attempts:1");
        assert_eq!(silent.pointers(address).await, None);
        let unaware = server(Some(ResponseCode::NXDomain)).await;
        let dns = with_servers(vec![unaware], QUICK);
        assert_eq!(dns.pointers(address).await, Some(Vec::new()));
        assert_eq!(
            dns.services(SERVICE).await.unwrap_err().to_string(),
            format!("lookup {SERVICE} on {unaware}: no such host")
        );
    }

    fn tried(dns: &Dns, name: &str) -> Vec<String> {
        dns.candidates(name).iter().map(Name::to_ascii).collect()
    }

    #[test]
    fn search_order_follows_resolv_conf() {
        let dns = Dns::parse(b"search a.test b.test.\noptions ndots:2\n");
        assert_eq!(tried(&dns, "x.y"), ["x.y.a.test.", "x.y.b.test.", "x.y."]);
        assert_eq!(
            tried(&dns, "_s._tcp.x"),
            ["_s._tcp.x.", "_s._tcp.x.a.test.", "_s._tcp.x.b.test."]
        );
        assert_eq!(tried(&dns, "x.y.z."), ["x.y.z."]);
    }

    #[test]
    fn an_invalid_search_domain_leaves_the_rest_of_resolv_conf() {
        for odd in ["(none)", "~.", ".b.test", "\"b\"", "-x.test", "10.0.0.0/8"] {
            let file = format!("nameserver fe80::1%1\nsearch {odd} a.test\n");
            assert!(parse_resolv_conf(&file).is_err(), "{odd}");
            let dns = Dns::parse(file.as_bytes());
            assert_eq!(dns.servers, ["[fe80::1%1]:53".parse().unwrap()]);
            assert_eq!(tried(&dns, "x"), ["x.a.test.", "x."]);
        }
    }
}
