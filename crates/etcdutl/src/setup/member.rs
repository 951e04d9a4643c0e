//! The names and addresses of members. They become parts of paths, settings and shell commands, so
//! only plain ones are accepted.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use go_compat::{join_host_port, quote, split_host_port};

use super::{ADMIN, DATA, USERS, refuse};
use crate::Error;

/// The limit of X.509 for a common name, in characters.
const MAX_NAME_LENGTH: usize = 64;
/// The limits of DNS for a name and for each of its labels, in characters.
const MAX_HOST_LENGTH: usize = 253;
const MAX_LABEL_LENGTH: usize = 63;

/// Fails unless `name` can name a member or a user, and its folder.
pub fn check_name(name: &str) -> Result<(), Error> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    let starts_plainly = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if starts_plainly && name.chars().all(is_plain) && name.len() <= MAX_NAME_LENGTH {
        return Ok(());
    }
    refuse(format!(
        "invalid name {}: use up to {MAX_NAME_LENGTH} letters, digits and the characters . _ - @, \
         and start with a letter or digit",
        quote(name)
    ))
}

/// An IP address or a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Host {
    Address(IpAddr),
    Name(String),
}

impl Host {
    /// Parses a host without a port. An IPv6 address may have brackets.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let bracketed = text.strip_circumfix('[', ']');
        if let Ok(address) = bracketed.unwrap_or(text).parse::<IpAddr>() {
            let address = address.to_canonical();
            if !is_dialable(address) {
                return refuse(format!("{text} is not an address that others can dial"));
            }
            return Ok(Self::Address(address));
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        if !is_dns_name(&name) {
            return refuse(format!(
                "{} is neither an IP address nor a host name",
                quote(text)
            ));
        }
        Ok(Self::Name(name))
    }

    /// Like [`Host::parse`], but also accepts a wildcard, as in `*.example.com`.
    pub fn parse_pattern(text: &str) -> Result<Self, Error> {
        match text.strip_prefix("*.").map(Self::parse) {
            Some(Ok(Self::Name(domain))) => Ok(Self::Name(format!("*.{domain}"))),
            _ => Self::parse(text),
        }
    }

    /// Returns the address to listen on. A member cannot bind a name, so it then binds all addresses.
    fn bound(&self) -> IpAddr {
        match self {
            Self::Address(address) => *address,
            Self::Name(name) if name == "localhost" => Ipv4Addr::LOCALHOST.into(),
            Self::Name(_) => Ipv4Addr::UNSPECIFIED.into(),
        }
    }

    pub fn is_loopback(&self) -> bool {
        self.bound().is_loopback()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Name(name) => name.fmt(f),
        }
    }
}

fn is_dialable(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_broadcast(),
        // It needs a zone, which differs from host to host.
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_special || address.is_unspecified() || address.is_multicast())
}

fn is_dns_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=MAX_LABEL_LENGTH).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
            && label.trim_matches('-') == label
    };
    // A name that ends with a number is a mistyped address.
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_number = last.chars().all(|c| c.is_ascii_digit());
    name.len() <= MAX_HOST_LENGTH && name.split('.').all(is_label) && !is_number
}

/// The ports of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ports {
    pub client: u16,
    pub peer: u16,
    pub metrics: u16,
}

impl Ports {
    pub const DEFAULT: Self = Self {
        client: 2379,
        peer: 2380,
        metrics: 2381,
    };

    /// Returns the client port `first`, and the two after it.
    fn starting_at(first: &str) -> Option<Self> {
        let client: u16 = first.parse().ok().filter(|port| *port != 0)?;
        Some(Self {
            client,
            peer: client.checked_add(1)?,
            metrics: client.checked_add(2)?,
        })
    }

    fn all(self) -> [u16; 3] {
        [self.client, self.peer, self.metrics]
    }
}

/// A member, and where it is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub host: Host,
    pub ports: Ports,
}

impl Member {
    /// Parses `NAME=HOST`, which gets `ports`, or `NAME=HOST:PORT`.
    pub fn parse(text: &str, ports: Ports) -> Result<Self, Error> {
        let parts = text.split_once('=');
        let Some((name, place)) = parts.filter(|(_, place)| !place.contains('/')) else {
            return refuse(format!(
                "invalid member {}: write NAME=HOST, as in m1=10.0.0.1",
                quote(text)
            ));
        };
        check_name(name)?;
        if [ADMIN, DATA, USERS].contains(&name.to_ascii_lowercase().as_str()) {
            return refuse(format!(
                "a member cannot be called {name}, which is the name of another folder"
            ));
        }
        let (host, ports) = match split_host_port(place) {
            Some((host, port)) => (host, Ports::starting_at(port)),
            None => (place, Some(ports)),
        };
        let Some(ports) = ports else {
            return refuse(format!("{name} needs a port from 1 to 65533"));
        };
        Ok(Self {
            name: name.to_owned(),
            host: Host::parse(host)?,
            ports,
        })
    }

    pub fn client_url(&self) -> String {
        url("https", &self.host, self.ports.client)
    }

    pub fn peer_url(&self) -> String {
        url("https", &self.host, self.ports.peer)
    }

    pub fn listen_url(&self, scheme: &str, port: u16) -> String {
        url(scheme, &self.host.bound(), port)
    }

    /// Returns a port that both members would bind on one machine.
    fn shared_port(&self, other: &Self) -> Option<u16> {
        let (one, two) = (self.host.bound(), other.host.bound());
        let overlap = one == two || one.is_unspecified() || two.is_unspecified();
        let mut ports = self.ports.all().into_iter();
        ports.find(|port| overlap && other.ports.all().contains(port))
    }

    /// Fails unless both members can be in one cluster. `is_local` puts them on one machine.
    fn check_beside(&self, other: &Self, is_local: bool) -> Result<(), Error> {
        let both = format!("{} and {}", other.name, self.name);
        if self.name.eq_ignore_ascii_case(&other.name) {
            return refuse(format!("two members have the name {}", self.name));
        }
        if is_local {
            return match self.shared_port(other) {
                Some(port) => refuse(format!(
                    "{both} would both listen on port {port}; give each its own address, or its own \
                     three ports with NAME=HOST:PORT"
                )),
                None => Ok(()),
            };
        }
        if self.host == other.host {
            return refuse(format!(
                "{both} have the same host, {}; a cluster on one machine needs `init --local`",
                self.host
            ));
        }
        if self.host.is_loopback() != other.host.is_loopback() {
            return refuse(format!(
                "{both} cannot reach each other, because only one has a loopback address"
            ));
        }
        Ok(())
    }
}

fn url(scheme: &str, host: &impl ToString, port: u16) -> String {
    let address = join_host_port(&host.to_string(), &port.to_string());
    format!("{scheme}://{address}")
}

/// Fails unless the members can form a cluster.
pub fn check_cluster(members: &[Member], is_local: bool) -> Result<(), Error> {
    for (index, member) in members.iter().enumerate() {
        let [client, peer, metrics] = member.ports.all();
        if client == peer || client == metrics || peer == metrics {
            return refuse("the ports for clients, peers and metrics must differ");
        }
        for other in &members[..index] {
            member.check_beside(other, is_local)?;
        }
    }
    Ok(())
}

/// Returns the value of `--initial-cluster`.
pub fn initial_cluster(members: &[Member]) -> String {
    let entry = |member: &Member| format!("{}={}", member.name, member.peer_url());
    members.iter().map(entry).collect::<Vec<_>>().join(",")
}

/// Returns the value of `--endpoints`.
pub fn endpoints(members: &[Member]) -> String {
    let urls: Vec<String> = members.iter().map(Member::client_url).collect();
    urls.join(",")
}
