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
    LISTEN: String = text("listen-addr", "127.0.0.1:23790", "listen address");
    DOMAIN: String = text("discovery-srv", "", "domain name to query for SRV records describing cluster endpoints");
    SERVICE: String = text("discovery-srv-name", "", "service name to query when using DNS discovery");
    METRICS: String = text("metrics-addr", "", "listen for endpoint /metrics requests on an additional interface");
    INSECURE_DISCOVERY: bool = switch("insecure-discovery", "accept insecure SRV records");
    ENDPOINTS: Vec<String> = list("endpoints", &["127.0.0.1:2379"], "comma separated etcd cluster endpoints");
    SYNC: Duration = duration("endpoints-auto-sync-interval", Duration::ZERO,
        "etcd endpoints auto sync interval (disabled by default)");
    DIAL_KEEPALIVE: Duration = duration("dial-keepalive-time", Duration::ZERO,
        "keepalive time for client(grpc-proxy) connections (default 0, disable).");
    DIAL_TIMEOUT: Duration = duration("dial-keepalive-timeout", Duration::from_secs(20),
        "keepalive timeout for client(grpc-proxy) connections (default 20s).");
    WITHOUT_STREAM: bool = switch("permit-without-stream",
        "Enable client(grpc-proxy) to send keepalive pings even with no active RPCs.");
    ADVERTISE: String = text("advertise-client-url", "127.0.0.1:23790",
        "advertise address to register (must be reachable by client)");
    RESOLVER: String = text("resolver-prefix", "",
        "prefix to use for registering proxy (must be shared with other grpc-proxy members)");
    TTL: i64 = int("resolver-ttl", 0, "specify TTL, in seconds, when registering proxy endpoints");
    NAMESPACE: String = text("namespace", "", "string to prefix to all keys for namespacing requests");
    PPROF: bool = switch("enable-pprof",
        "Enable runtime profiling data via HTTP server. Address is at client URL + \"/debug/pprof/\"");
    DATA_DIR: String = text("data-dir", "default.proxy", "Data directory for persistent data");
    MAX_SEND: i64 = int("max-send-bytes", 1_572_864, "message send limits in bytes (default value is 1.5 MiB)");
    MAX_RECEIVE: i64 = int("max-recv-bytes", 2_147_483_647,
        "message receive limits in bytes (default value is math.MaxInt32)");
    MIN_PING: Duration = duration("grpc-keepalive-min-time", Duration::from_secs(5),
        "Minimum interval duration that a client should wait before pinging proxy.");
    PING: Duration = duration("grpc-keepalive-interval", Duration::from_hours(2),
        "Frequency duration of server-to-client ping to check if a connection is alive (0 to disable).");
    PING_TIMEOUT: Duration = duration("grpc-keepalive-timeout", Duration::from_secs(20),
        "Additional duration of wait before closing a non-responsive connection (0 to disable).");
    CERT: String = text("cert", "", "identify secure connections with etcd servers using this TLS certificate file");
    KEY: String = text("key", "", "identify secure connections with etcd servers using this TLS key file");
    CA: String = text("cacert", "", "verify certificates of TLS-enabled secure etcd servers using this CA bundle");
    SKIP_VERIFY: bool = switch("insecure-skip-tls-verify",
        "skip authentication of etcd server TLS certificates (CAUTION: this option should be enabled only for testing \
         purposes)");
    LISTEN_CERT: String = text("cert-file", "",
        "identify secure connections to the proxy using this TLS certificate file");
    LISTEN_KEY: String = text("key-file", "", "identify secure connections to the proxy using this TLS key file");
    LISTEN_CA: String = text("trusted-ca-file", "",
        "verify certificates of TLS-enabled secure proxy using this CA bundle");
    SUITES: Vec<String> = list("listen-cipher-suites", &[],
        "Comma-separated list of supported TLS cipher suites between client/proxy (empty will be auto-populated by Go).");
    AUTO_TLS: bool = switch("auto-tls", "proxy TLS using generated certificates");
    CRL: String = text("client-crl-file", "", "proxy client certificate revocation list file.");
    YEARS: u64 = uint("self-signed-cert-validity", 1, "The validity period of the proxy certificates, unit is year");
    TLS_MIN: String = text("tls-min-version", "TLS1.2",
        "Minimum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3.");
    TLS_MAX: String = text("tls-max-version", "",
        "Maximum TLS version supported by grpc proxy. Possible values: TLS1.2, TLS1.3 (empty defers to Go).");
    ORDERING: bool = switch("experimental-serializable-ordering",
        "Ensure serializable reads have monotonically increasing store revisions across endpoints.");
    LEASING: String = text("experimental-leasing-prefix", "", "leasing metadata prefix for disconnected linearized reads.");
    LOGGING: bool = switch("experimental-enable-grpc-logging", "logging all grpc requests and responses");
    DEBUG: bool = switch("debug", "Enable debug-level logging for grpc-proxy.");
    STREAMS: u32 = uint32("max-concurrent-streams", u32::MAX,
        "Maximum concurrent streams that each client can open at a time.");
}

/// Returns the `grpc-proxy` command and its subcommands.
pub fn command() -> Command {
    let start = with_flags(Command::new("start", "start the grpc proxy")).run(run);
    Command::new("grpc-proxy <subcommand>", "grpc-proxy related command").command(start)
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
    let (auto_tls, years) = (flags.get(&AUTO_TLS), flags.get(&YEARS));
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
