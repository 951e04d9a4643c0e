//! TLS and authentication options.

use crate::{FileKey, Flag, Kind, Section};

const fn security(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    help: &'static str,
) -> Flag {
    Flag::new(Section::Security, name, kind, default, help)
}

const fn client(name: &'static str, kind: Kind, key: &'static str, help: &'static str) -> Flag {
    security(name, kind, default_of(kind), help).in_file(FileKey::Client(key))
}

const fn peer(name: &'static str, kind: Kind, key: &'static str, help: &'static str) -> Flag {
    security(name, kind, default_of(kind), help).in_file(FileKey::Peer(key))
}

const fn default_of(kind: Kind) -> &'static str {
    if matches!(kind, Kind::Bool) {
        "false"
    } else {
        ""
    }
}

pub(super) static FLAGS: &[Flag] = &[
    client(
        "cert-file",
        Kind::Text,
        "cert-file",
        "TLS certificate file for the client ports.",
    ),
    client(
        "key-file",
        Kind::Text,
        "key-file",
        "TLS key file for the client ports.",
    ),
    client(
        "client-cert-auth",
        Kind::Bool,
        "client-cert-auth",
        "Require a client certificate from clients.",
    ),
    client(
        "client-cert-file",
        Kind::Text,
        "client-cert-file",
        "Certificate file that this member presents as a client; defaults to --cert-file.",
    ),
    client(
        "client-key-file",
        Kind::Text,
        "client-key-file",
        "Key file for --client-cert-file.",
    ),
    security(
        "client-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for client certificates.",
    )
    .in_file(FileKey::None),
    client(
        "client-cert-allowed-hostname",
        Kind::TextList,
        "allowed-hostname",
        "Allowed host names; a client's certificate must be valid for one of them.",
    ),
    client(
        "trusted-ca-file",
        Kind::Text,
        "trusted-ca-file",
        "CA bundle for verifying client certificates.",
    ),
    client(
        "auto-tls",
        Kind::Bool,
        "auto-tls",
        "Use a generated, self-signed certificate for the client ports.",
    ),
    peer(
        "peer-cert-file",
        Kind::Text,
        "cert-file",
        "TLS certificate file for the peer ports.",
    ),
    peer(
        "peer-key-file",
        Kind::Text,
        "key-file",
        "TLS key file for the peer ports.",
    ),
    peer(
        "peer-client-cert-auth",
        Kind::Bool,
        "client-cert-auth",
        "Require a client certificate from peers.",
    ),
    peer(
        "peer-client-cert-file",
        Kind::Text,
        "client-cert-file",
        "Client certificate file that this member presents to peers; defaults to --peer-cert-file.",
    ),
    peer(
        "peer-client-key-file",
        Kind::Text,
        "client-key-file",
        "Key file for --peer-client-cert-file.",
    ),
    peer(
        "peer-trusted-ca-file",
        Kind::Text,
        "trusted-ca-file",
        "CA bundle for verifying peer certificates.",
    ),
    peer(
        "peer-cert-allowed-cn",
        Kind::TextList,
        "allowed-cn",
        "Allowed common names; a peer's certificate must have one of them.",
    ),
    peer(
        "peer-cert-allowed-hostname",
        Kind::TextList,
        "allowed-hostname",
        "Allowed host names; a peer's certificate must be valid for one of them.",
    ),
    peer(
        "peer-auto-tls",
        Kind::Bool,
        "auto-tls",
        "Use a generated, self-signed certificate for peer TLS, unless one is configured.",
    ),
    security(
        "self-signed-cert-validity",
        Kind::Unsigned,
        "1",
        "Validity of generated certificates, in years.",
    ),
    security(
        "peer-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for peer certificates.",
    )
    .in_file(FileKey::None),
    security(
        "cipher-suites",
        Kind::TextList,
        "",
        "TLS 1.2 cipher suites for clients and peers; secure defaults if empty.",
    ),
    security(
        "cors",
        Kind::Origins,
        "*",
        "Origins allowed for cross-origin requests (* allows all).",
    ),
    security(
        "host-whitelist",
        Kind::TextSet,
        "*",
        "Host names accepted in requests without TLS (empty or * allows all).",
    ),
    security(
        "tls-min-version",
        Kind::Text,
        "TLS1.2",
        "Minimum TLS version: TLS1.2 or TLS1.3.",
    ),
    security(
        "tls-max-version",
        Kind::Text,
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3 (the newest if empty).",
    ),
    Flag::new(
        Section::FileOnly,
        "client-cert-allowed-cn",
        Kind::TextList,
        "",
        "",
    )
    .in_file(FileKey::Client("allowed-cn")),
    Flag::new(
        Section::FileOnly,
        "client-skip-client-san-verification",
        Kind::Bool,
        "false",
        "",
    )
    .in_file(FileKey::Client("skip-client-san-verification")),
    Flag::new(
        Section::Auth,
        "auth-token",
        Kind::Text,
        "simple",
        "Auth token type: 'simple', or 'jwt' followed by comma-separated options.",
    ),
    Flag::new(
        Section::Auth,
        "bcrypt-cost",
        Kind::Unsigned,
        "10",
        "Cost of bcrypt password hashing, 4 to 31; each step doubles the time.",
    ),
    Flag::new(
        Section::Auth,
        "auth-token-ttl",
        Kind::Unsigned,
        "300",
        "Idle lifetime of a simple token, in seconds.",
    ),
];
