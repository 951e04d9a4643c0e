//! The `grpc-proxy` command and its flags.

use std::time::Duration;

use cli::{Command, Failure, Flag, Flags, Invocation};
use tls::{Protocol, TlsFiles};

use super::registry;
use super::start::{self, Config};
use crate::members::Domain;

macro_rules! flags {
    ($($name:ident: $type:ty = $make:ident($($arg:expr),* $(,)?);)*) => {
        $(const $name: Flag<$type> = Flag::$make($($arg),*);)*

        fn with_flags(command: Command) -> Command {
            command$(.flag(&$name))*
        }
    };
}

flags! {
    LISTEN: String = text("listen-addr", "127.0.0.1:23790", "host:port on which to accept clients");
    DOMAIN: String = text("discovery-srv", "", "domain whose SRV records list the members; they replace --endpoints");
    SERVICE: String = text("discovery-srv-name", "", "suffix of the SRV service name queried with --discovery-srv");
    METRICS: String = text("metrics-addr", "", "URL of a separate port for metrics and health checks");
    INSECURE_DISCOVERY: bool = switch("insecure-discovery",
        "use discovered members without requiring TLS or verifying their certificates");
    ENDPOINTS: Vec<String> = list("endpoints", &["127.0.0.1:2379"],
        "client addresses of the members to forward to, separated by commas");
    SYNC: Duration = duration("endpoints-auto-sync-interval", Duration::ZERO,
        "how often to refresh the endpoints from the member list; 0 means never");
    DIAL_KEEPALIVE: Duration = duration("dial-keepalive-time", Duration::ZERO,
        "interval between pings to a member, raised to at least 10s; 0 disables them");
    DIAL_TIMEOUT: Duration = duration("dial-keepalive-timeout", Duration::from_secs(20),
        "time for a member to respond to a ping before its connection is closed");
    WITHOUT_STREAM: bool = switch("permit-without-stream",
        "also ping members on connections that have no call in flight");
    ADVERTISE: String = text("advertise-client-url", "127.0.0.1:23790",
        "address that clients get for this proxy in the member list; empty shows the real members");
    RESOLVER: String = text("resolver-prefix", "",
        "key prefix under which proxies list each other; requires --resolver-ttl");
    TTL: i64 = int("resolver-ttl", 0, "seconds after which a dead proxy's entry under --resolver-prefix expires");
    NAMESPACE: String = text("namespace", "",
        "store the keys of KV, Watch and Lease calls under this prefix, hidden from clients");
    PPROF: bool = switch("enable-pprof",
        "serve profiles under /debug/pprof/");
    DATA_DIR: String = text("data-dir", "default.proxy", "directory for the certificate and key of --auto-tls");
    MAX_SEND: i64 = int("max-send-bytes", 1_572_864, "largest request to forward to a member, in bytes");
    MAX_RECEIVE: i64 = int("max-recv-bytes", 2_147_483_647,
        "largest response to accept from a member, in bytes");
    MIN_PING: Duration = duration("grpc-keepalive-min-time", Duration::from_secs(5),
        "clients that ping more often than this are disconnected");
    PING: Duration = duration("grpc-keepalive-interval", Duration::from_hours(2),
        "idle time before the proxy pings a client; 0 disables pings");
    PING_TIMEOUT: Duration = duration("grpc-keepalive-timeout", Duration::from_secs(20),
        "time for a client to respond to a ping before it is disconnected; 0 disables pings");
    CERT: String = text("cert", "", "certificate file that the proxy presents to members; must have no common name");
    KEY: String = text("key", "", "private key file for --cert");
    CA: String = text("cacert", "", "CA bundle file that the members' certificates must chain to");
    SKIP_VERIFY: bool = switch("insecure-skip-tls-verify",
        "trust any certificate that a member presents (insecure; for testing only)");
    LISTEN_CERT: String = text("cert-file", "",
        "certificate file that the proxy presents to clients");
    LISTEN_KEY: String = text("key-file", "", "private key file for --cert-file");
    LISTEN_CA: String = text("trusted-ca-file", "",
        "CA bundle file that the clients' certificates must chain to");
    SUITES: Vec<String> = list("listen-cipher-suites", &[],
        "TLS 1.2 cipher suites that clients may use; secure defaults if empty");
    AUTO_TLS: bool = switch("auto-tls", "serve clients with a self-signed certificate, unless one is configured");
    CRL: String = text("client-crl-file", "", "CRL file; clients with a certificate listed in it are rejected");
    YEARS: u64 = uint("self-signed-cert-validity", 1, "years until a certificate from --auto-tls expires");
    TLS_MIN: String = text("tls-min-version", "TLS1.2",
        "oldest protocol that clients may use: TLS1.2 or TLS1.3");
    TLS_MAX: String = text("tls-max-version", "",
        "newest protocol that clients may use: TLS1.2 or TLS1.3; no limit if empty");
    ORDERING: bool = switch("experimental-serializable-ordering",
        "never return a revision older than one returned before; query other members instead");
    LEASING: String = text("experimental-leasing-prefix", "",
        "key prefix that records which proxy owns a key; owners serve linearizable reads from memory");
    LOGGING: bool = switch("experimental-enable-grpc-logging", "write a log line for each call");
    DEBUG: bool = switch("debug", "include debug messages in the log");
    STREAMS: u32 = uint32("max-concurrent-streams", u32::MAX,
        "limit on the calls in flight on one client connection");
}

/// Returns the `grpc-proxy` command and its subcommands.
pub fn command() -> Command {
    let start = with_flags(Command::new(
        "start",
        "Serves the client API by forwarding calls to the members, until stopped",
    ))
    .flag(&crate::MAX_CORES)
    .run(run);
    Command::new(
        "grpc-proxy <subcommand>",
        "Proxy for the client API that shares watchers and caches reads",
    )
    .command(start)
}

fn run(call: &mut Invocation) -> Result<(), Failure> {
    let started = config(&call.flags).and_then(|config| {
        if call.flags.get(&DEBUG) {
            logging::set_level(logging::Level::Debug);
        }
        start::run(config)
    });
    started.map_err(|error| crate::fatal(call, &error))
}

/// Validates the flags. Error messages are etcd's.
fn config(flags: &Flags) -> Result<Config, String> {
    let registry = registry::Settings {
        prefix: flags.get(&RESOLVER),
        address: flags.get(&ADVERTISE),
        ttl: flags.get(&TTL),
    };
    if !registry.prefix.is_empty() && registry.ttl < 1 {
        return Err(format!("invalid resolver-ttl {}", registry.ttl));
    }
    if registry.prefix.is_empty() && registry.ttl > 0 {
        return Err("invalid resolver-prefix \"\"".to_owned());
    }
    if !registry.prefix.is_empty() && registry.address.is_empty() {
        return Err("invalid advertise-client-url \"\"".to_owned());
    }
    let auto_tls = flags.get(&AUTO_TLS);
    let years = flags.get(&YEARS);
    if auto_tls && years == 0 {
        return Err("selfSignedCertValidity is invalid,it should be greater than 0".to_owned());
    }
    let size = |flag: &Flag<i64>, default: usize| match usize::try_from(flags.get(flag)) {
        Ok(size) if size > 0 => size,
        _ => default,
    };
    Ok(Config {
        listen: flags.get(&LISTEN),
        metrics_url: flags.get(&METRICS),
        domain: Domain {
            name: flags.get(&DOMAIN),
            service_name: flags.get(&SERVICE),
            insecure: flags.get(&INSECURE_DISCOVERY),
            trusted_ca: flags.get(&CA),
        },
        endpoints: flags.get(&ENDPOINTS),
        sync_interval: flags.get(&SYNC),
        dial_keepalive: flags.get(&DIAL_KEEPALIVE),
        dial_timeout: flags.get(&DIAL_TIMEOUT),
        dial_without_calls: flags.get(&WITHOUT_STREAM),
        registry,
        namespace: flags.get(&NAMESPACE),
        profiles: flags.get(&PPROF),
        threads: process::cores(flags.get(&crate::MAX_CORES)),
        data_dir: flags.get(&DATA_DIR),
        max_send_bytes: size(&MAX_SEND, 2 << 20),
        max_receive_bytes: size(&MAX_RECEIVE, i32::MAX as usize),
        connections: net::Options {
            max_connections: 0,
            max_concurrent_streams: match flags.get(&STREAMS) {
                0 => u32::MAX,
                limit => limit,
            },
            keepalive_min_time: flags.get(&MIN_PING),
            limit_tls_pings: true,
            keepalive_interval: flags.get(&PING),
            keepalive_timeout: flags.get(&PING_TIMEOUT),
        },
        members_tls: TlsFiles {
            cert: flags.get(&CERT),
            key: flags.get(&KEY),
            trusted_ca: flags.get(&CA),
            insecure_skip_verify: flags.get(&SKIP_VERIFY),
            ..Default::default()
        },
        clients_tls: TlsFiles {
            cert: flags.get(&LISTEN_CERT),
            key: flags.get(&LISTEN_KEY),
            trusted_ca: flags.get(&LISTEN_CA),
            crl: flags.get(&CRL),
            ..Default::default()
        },
        protocol: protocol(
            &flags.get(&TLS_MIN),
            &flags.get(&TLS_MAX),
            &flags.get(&SUITES),
        )?,
        auto_tls,
        years,
        ordered: flags.get(&ORDERING),
        leasing_prefix: flags.get(&LEASING),
        logs_calls: flags.get(&LOGGING),
    })
}

/// Parses the TLS settings. Invalid versions fail immediately. Invalid cipher suites are the inner
/// error, which matters only if the listener uses TLS.
fn protocol(min: &str, max: &str, suites: &[String]) -> Result<Result<Protocol, String>, String> {
    for (name, version) in [("tls-min-version", min), ("tls-max-version", max)] {
        if let Err(error) = Protocol::new::<&str>(version, "", &[]) {
            return Err(format!("{name} is invalid: {error}"));
        }
    }
    Protocol::new::<&str>(min, max, &[]).map_err(|error| error.to_string())?;
    Ok(Protocol::new(min, max, suites).map_err(|error| error.to_string()))
}
