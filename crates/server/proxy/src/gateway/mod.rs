//! `etcd gateway`: a TCP proxy that forwards connections to members.

mod forward;
mod picker;

use std::collections::HashSet;
use std::io::Write as _;
use std::net::{IpAddr, ToSocketAddrs};
use std::time::Duration;

use cli::{Command, Failure, Flag, Invocation, exit};
use discovery::SrvRecord;
use net::Listener;

use crate::members::{self, Domain};
use picker::{Picker, Remote};

const LISTEN: Flag<String> = Flag::text(
    "listen-addr",
    "127.0.0.1:23790",
    "host:port on which to accept clients",
);
const DOMAIN: Flag<String> = Flag::text(
    "discovery-srv",
    "",
    "domain whose SRV records list the members; they replace --endpoints",
);
const SERVICE: Flag<String> = Flag::text(
    "discovery-srv-name",
    "",
    "suffix of the SRV service name queried with --discovery-srv",
);
const INSECURE: Flag<bool> = Flag::switch(
    "insecure-discovery",
    "use discovered members without requiring TLS or verifying their certificates",
);
const CA: Flag<String> = Flag::text(
    "trusted-ca-file",
    "",
    "CA bundle file for verifying the members that --discovery-srv finds",
);
const ENDPOINTS: Flag<Vec<String>> = Flag::list(
    "endpoints",
    &["127.0.0.1:2379"],
    "client addresses of the members to forward to, separated by commas",
);
const RETRY: Flag<Duration> = Flag::duration(
    "retry-delay",
    Duration::from_mins(1),
    "interval between attempts to reach a deactivated member; 0 means 5m",
);

/// The delay that applies if `--retry-delay` is zero.
const DEFAULT_RETRY_DELAY: Duration = Duration::from_mins(5);

/// Returns the `gateway` command and its subcommands.
pub fn command() -> Command {
    let start = Command::new(
        "start",
        "Forwards TCP connections to the members until stopped",
    )
    .flag(&LISTEN)
    .flag(&DOMAIN)
    .flag(&SERVICE)
    .flag(&INSECURE)
    .flag(&CA)
    .flag(&ENDPOINTS)
    .flag(&RETRY)
    .flag(&crate::MAX_CORES)
    .run(start);
    Command::new(
        "gateway <subcommand>",
        "TCP proxy that gives clients one address for all members",
    )
    .command(start)
}

fn start(call: &mut Invocation) -> Result<(), Failure> {
    let args: Vec<String> = std::env::args_os()
        .map(|arg| arg.to_string_lossy().into_owned())
        .collect();
    tracing::info!(args = %logging::Json(args), "Running: ");
    let domain = Domain {
        name: call.flags.get(&DOMAIN),
        service_name: call.flags.get(&SERVICE),
        insecure: call.flags.get(&INSECURE),
        trusted_ca: call.flags.get(&CA),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let found = runtime.block_on(members::discover(&domain));
    drop(runtime);
    let mut services: Vec<SrvRecord> = match found {
        Ok(found) => found.into_iter().map(|found| found.service).collect(),
        Err(error) => return Err(crate::fatal(call, &error)),
    };
    if services.is_empty() {
        let given = call.flags.get(&ENDPOINTS);
        let parsed: Result<Vec<SrvRecord>, String> = given
            .iter()
            .map(|endpoint| parse_endpoint(endpoint))
            .collect();
        services = parsed.or_else(|error| fail_on_stdout(call, &error))?;
    }
    if services.is_empty() {
        writeln!(call.out, "no endpoints found")?;
        return Err(Failure::silent(exit::ERROR));
    }
    let listen = call.flags.get(&LISTEN);
    if let Err(error) = check_no_loop(&listen, &services) {
        return fail_on_stdout(call, &format!("{error}\n"));
    }
    // Each client takes two descriptors. Go raises this limit in every program.
    let _ = process::raise_limit();
    let listener = match crate::listen(&listen) {
        Ok(Listener::Tcp(listener)) => listener,
        Ok(Listener::Unix(_)) => return Err(Failure::error("not a TCP port")),
        Err(error) => return Err(crate::fatal(call, &error)),
    };
    let retry = Some(call.flags.get(&RETRY)).filter(|retry| !retry.is_zero());
    process::notify_ready();
    let remotes: Vec<Remote> = services.iter().map(Remote::new).collect();
    let addresses: Vec<&str> = remotes.iter().map(Remote::address).collect();
    tracing::info!(endpoints = %logging::Json(addresses), "ready to proxy client requests");
    forward::run(
        &listener,
        Picker::new(remotes),
        retry.unwrap_or(DEFAULT_RETRY_DELAY),
        process::cores(call.flags.get(&crate::MAX_CORES)),
    )
    .map_err(Failure::from)
}

/// Reports a configuration error on stdout, as etcd does.
fn fail_on_stdout<T>(call: &mut Invocation, text: &str) -> Result<T, Failure> {
    call.out.write_all(text.as_bytes())?;
    Err(Failure::silent(exit::ERROR))
}

fn parse_endpoint(endpoint: &str) -> Result<SrvRecord, String> {
    let address = members::host_port(endpoint);
    let parse_error = || format!("error parsing endpoint {}", go_compat::quote(&address));
    let (host, port) = go_compat::split_host_port(&address).ok_or_else(parse_error)?;
    Ok(SrvRecord {
        priority: 0,
        weight: 0,
        target: host.to_owned(),
        port: port.parse().map_err(|_| parse_error())?,
    })
}

/// Rejects a listen address that is also a member's address, which would cause a forwarding loop.
fn check_no_loop(listen: &str, services: &[SrvRecord]) -> Result<(), String> {
    let (host, port) = go_compat::split_host_port(listen)
        .ok_or_else(|| format!("failed to validate listen address: {listen}"))?;
    let own = lookup(host).ok_or_else(|| format!("failed to resolve listen host: {host}"))?;
    for SrvRecord {
        target,
        port: theirs,
        ..
    } in services
    {
        let addresses =
            lookup(target).ok_or_else(|| format!("failed to resolve endpoint host: {target}"))?;
        if theirs.to_string() != port {
            continue;
        }
        if let Some(same) = addresses.intersection(&own).next() {
            return Err(format!(
                "SRV or endpoint ({target}:{theirs}->{same}:{theirs}) should not resolve to the gateway listen addr \
                 ({listen})"
            ));
        }
    }
    Ok(())
}

fn lookup(host: &str) -> Option<HashSet<IpAddr>> {
    let found = (host.trim_end_matches('.'), 0).to_socket_addrs().ok()?;
    let found: HashSet<IpAddr> = found.map(|address| address.ip()).collect();
    (!found.is_empty()).then_some(found)
}
