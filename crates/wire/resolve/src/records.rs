//! SRV and PTR records, through `hickory-resolver`.
//!
//! Host names go through the system resolver, which cannot query SRV records and returns only one
//! PTR record.
//!
//! This module decides which name to ask of which server, because the library's `Resolver` loses
//! records that etcd finds. It gives all servers one deadline, so a silent server hides the next,
//! unless it asks both at once and takes a public server's "no such name" for the answer. It also
//! names every loopback address `localhost` without asking.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::xfer::{DnsHandle as _, FirstAnswer as _};
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::op::{DnsRequestOptions, Query};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{NameServerPool, PoolContext, TlsConfig};

const PORT: u16 = 53;
/// How long each server is waited for in the first round. The library does not notice a closed
/// port, and a peer whose address is being checked gives up after five seconds.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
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
    /// It has at least one server.
    config: ResolverConfig,
    options: ResolverOpts,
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
        let (config, options) = read_system_conf().unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot use /etc/resolv.conf");
            let local: [IpAddr; 2] = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            let servers = local.map(NameServerConfig::udp_and_tcp).into();
            let config = ResolverConfig::from_parts(None, Vec::new(), servers);
            (config, ResolverOpts::default())
        });
        Self { config, options }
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
            error.server.set_ip(server);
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
            server: SocketAddr::new(self.config.name_servers[0].ip, PORT),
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
        let mut domains = self.config.search.clone();
        let is_tried_first = usize::from(name.num_labels()) > self.options.ndots;
        let position = if is_tried_first { 0 } else { domains.len() };
        domains.insert(position, Name::root());
        let qualify = |domain| name.clone().append_domain(domain).ok();
        domains.iter().filter_map(qualify).collect()
    }

    /// Returns the first server that answers with its answer, or else the last with its failure.
    async fn ask_in_order(&self, name: Name, kind: RecordType) -> (IpAddr, Answer) {
        let query = Query::query(name, kind);
        let servers = &self.config.name_servers;
        let mut last = (servers[0].ip, Err(NetError::Timeout));
        let full = self.options.timeout.max(Duration::from_secs(1));
        // One more round makes up for the short one, if resolv.conf allows only that.
        for round in 0..self.options.attempts.clamp(2, 10) {
            let timeout = if round == 0 {
                full.min(FIRST_TIMEOUT)
            } else {
                full
            };
            for server in servers {
                last = (server.ip, self.ask(server, query.clone(), timeout).await);
                if last.1.is_ok() {
                    return last;
                }
            }
        }
        last
    }

    async fn ask(&self, server: &NameServerConfig, query: Query, timeout: Duration) -> Answer {
        let mut options = self.options.clone();
        options.timeout = timeout;
        let mut request = DnsRequestOptions::default();
        request.use_edns = options.edns0;
        let context = Arc::new(PoolContext::new(options, TlsConfig::new()?));
        let runtime = TokioRuntimeProvider::default();
        let pool = NameServerPool::from_config([server.clone()], context, runtime);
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
    use hickory_resolver::config::ServerOrderingStrategy;
    use hickory_resolver::proto::op::{Message, ResponseCode};
    use hickory_resolver::proto::rr::Record;
    use hickory_resolver::proto::rr::rdata::SRV;
    use hickory_resolver::system_conf::parse_resolv_conf;
    use tokio::net::UdpSocket;

    use super::*;

    const SERVICE: &str = "_etcd-server._tcp.a.test.";

    /// Starts a server that responds with `code`, or never. A success has one SRV record.
    async fn server(code: Option<ResponseCode>) -> NameServerConfig {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut config = NameServerConfig::udp(Ipv4Addr::LOCALHOST.into());
        config.connections[0].port = socket.local_addr().unwrap().port();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
                let Some(code) = code else { continue };
                let query = Message::from_vec(&buffer[..length]).unwrap();
                let mut response = query.into_response();
                response.metadata.response_code = code;
                if code == ResponseCode::NoError {
                    let data = RData::SRV(SRV::new(0, 0, 2380, "m_1.a.test.".parse().unwrap()));
                    response.add_answer(Record::from_rdata(SERVICE.parse().unwrap(), 60, data));
                }
                let response = response.to_vec().unwrap();
                socket.send_to(&response, client).await.unwrap();
            }
        });
        config
    }

    fn with_servers(servers: Vec<NameServerConfig>, attempts: usize) -> Dns {
        let mut options = ResolverOpts::default();
        options.timeout = Duration::from_secs(1);
        options.attempts = attempts;
        let config = ResolverConfig::from_parts(None, Vec::new(), servers);
        Dns { config, options }
    }

    #[tokio::test]
    async fn a_silent_or_failing_server_does_not_hide_the_next() {
        for code in [None, Some(ResponseCode::Refused)] {
            let working = server(Some(ResponseCode::NoError)).await;
            let dns = with_servers(vec![server(code).await, working], 10);
            let found = dns.services(SERVICE).await.unwrap();
            assert_eq!(found[0].target, "m_1.a.test.");

            // Once the library's resolver passes this, it can take over.
            let mut options = dns.options;
            options.attempts = 0;
            options.num_concurrent_reqs = 1;
            options.server_ordering_strategy = ServerOrderingStrategy::UserProvidedOrder;
            let builder =
                Resolver::builder_with_config(dns.config, TokioRuntimeProvider::default());
            let library = builder.with_options(options).build().unwrap();
            assert!(library.srv_lookup(SERVICE).await.is_err());
        }
    }

    #[tokio::test]
    async fn only_an_answer_means_that_there_are_no_records() {
        let address = Ipv4Addr::LOCALHOST.into();
        let silent = with_servers(vec![server(None).await], 1);
        assert_eq!(silent.pointers(address).await, None);
        let unknown = with_servers(vec![server(Some(ResponseCode::NXDomain)).await], 10);
        assert_eq!(unknown.pointers(address).await, Some(Vec::new()));
        assert_eq!(
            unknown.services(SERVICE).await.unwrap_err().to_string(),
            format!("lookup {SERVICE} on 127.0.0.1:53: no such host")
        );
    }

    #[test]
    fn search_order_follows_resolv_conf() {
        let text = "nameserver 127.0.0.1\nsearch a.test b.test.\noptions ndots:2\n";
        let (config, options) = parse_resolv_conf(text).unwrap();
        let dns = Dns { config, options };
        let tried = |name| Vec::from_iter(dns.candidates(name).iter().map(Name::to_ascii));
        assert_eq!(tried("x.y"), ["x.y.a.test.", "x.y.b.test.", "x.y."]);
        assert_eq!(
            tried("_s._tcp.x"),
            ["_s._tcp.x.", "_s._tcp.x.a.test.", "_s._tcp.x.b.test."]
        );
        assert_eq!(tried("x.y.z."), ["x.y.z."]);
    }
}
