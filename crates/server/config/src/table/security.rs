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

flags![
    CERT_FILE = client(
        "cert-file",
        Kind::Text,
        "cert-file",
        "TLS certificate file for the client ports.",
    ),
    KEY_FILE = client(
        "key-file",
        Kind::Text,
        "key-file",
        "TLS key file for the client ports.",
    ),
    CLIENT_CERT_AUTH = client(
        "client-cert-auth",
        Kind::Bool,
        "client-cert-auth",
        "Require a client certificate from clients.",
    ),
    CLIENT_CERT_FILE = client(
        "client-cert-file",
        Kind::Text,
        "client-cert-file",
        "Certificate file that this member presents as a client; defaults to --cert-file.",
    ),
    CLIENT_KEY_FILE = client(
        "client-key-file",
        Kind::Text,
        "client-key-file",
        "Key file for --client-cert-file.",
    ),
    CLIENT_CRL_FILE = security(
        "client-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for client certificates.",
    )
    .in_file(FileKey::None),
    CLIENT_CERT_ALLOWED_HOSTNAME = client(
        "client-cert-allowed-hostname",
        Kind::TextList,
        "allowed-hostname",
        "Allowed host names; a client's certificate must be valid for one of them.",
    ),
    TRUSTED_CA_FILE = client(
        "trusted-ca-file",
        Kind::Text,
        "trusted-ca-file",
        "CA bundle for verifying client certificates.",
    ),
    AUTO_TLS = client(
        "auto-tls",
        Kind::Bool,
        "auto-tls",
        "Use a generated, self-signed certificate for the client ports.",
    ),
    PEER_CERT_FILE = peer(
        "peer-cert-file",
        Kind::Text,
        "cert-file",
        "TLS certificate file for the peer ports.",
    ),
    PEER_KEY_FILE = peer(
        "peer-key-file",
        Kind::Text,
        "key-file",
        "TLS key file for the peer ports.",
    ),
    PEER_CLIENT_CERT_AUTH = peer(
        "peer-client-cert-auth",
        Kind::Bool,
        "client-cert-auth",
        "Require a client certificate from peers.",
    ),
    PEER_CLIENT_CERT_FILE = peer(
        "peer-client-cert-file",
        Kind::Text,
        "client-cert-file",
        "Client certificate file that this member presents to peers; defaults to --peer-cert-file.",
    ),
    PEER_CLIENT_KEY_FILE = peer(
        "peer-client-key-file",
        Kind::Text,
        "client-key-file",
        "Key file for --peer-client-cert-file.",
    ),
    PEER_TRUSTED_CA_FILE = peer(
        "peer-trusted-ca-file",
        Kind::Text,
        "trusted-ca-file",
        "CA bundle for verifying peer certificates.",
    ),
    PEER_CERT_ALLOWED_CN = peer(
        "peer-cert-allowed-cn",
        Kind::TextList,
        "allowed-cn",
        "Allowed common names; a peer's certificate must have one of them.",
    ),
    PEER_CERT_ALLOWED_HOSTNAME = peer(
        "peer-cert-allowed-hostname",
        Kind::TextList,
        "allowed-hostname",
        "Allowed host names; a peer's certificate must be valid for one of them.",
    ),
    PEER_AUTO_TLS = peer(
        "peer-auto-tls",
        Kind::Bool,
        "auto-tls",
        "Use a generated, self-signed certificate for peer TLS, unless one is configured.",
    ),
    SELF_SIGNED_CERT_VALIDITY = security(
        "self-signed-cert-validity",
        Kind::Unsigned,
        "1",
        "Validity of generated certificates, in years.",
    ),
    PEER_CRL_FILE = security(
        "peer-crl-file",
        Kind::Text,
        "",
        "Certificate revocation list for peer certificates.",
    )
    .in_file(FileKey::None),
    CIPHER_SUITES = security(
        "cipher-suites",
        Kind::TextList,
        "",
        "TLS 1.2 cipher suites for clients and peers; secure defaults if empty.",
    ),
    CORS = security(
        "cors",
        Kind::Origins,
        "*",
        "Origins allowed for cross-origin requests (* allows all).",
    ),
    HOST_WHITELIST = security(
        "host-whitelist",
        Kind::TextSet,
        "*",
        "Host names accepted in requests without TLS (empty or * allows all).",
    ),
    TLS_MIN_VERSION = security(
        "tls-min-version",
        Kind::Text,
        "TLS1.2",
        "Minimum TLS version: TLS1.2 or TLS1.3.",
    ),
    TLS_MAX_VERSION = security(
        "tls-max-version",
        Kind::Text,
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3 (the newest if empty).",
    ),
    CLIENT_CERT_ALLOWED_CN = Flag::new(
        Section::FileOnly,
        "client-cert-allowed-cn",
        Kind::TextList,
        "",
        "",
    )
    .in_file(FileKey::Client("allowed-cn")),
    CLIENT_SKIP_CLIENT_SAN_VERIFICATION = Flag::new(
        Section::FileOnly,
        "client-skip-client-san-verification",
        Kind::Bool,
        "false",
        "",
    )
    .in_file(FileKey::Client("skip-client-san-verification")),
    AUTH_TOKEN = Flag::new(
        Section::Auth,
        "auth-token",
        Kind::Text,
        "simple",
        "Auth token type: 'simple', or 'jwt' followed by comma-separated options.",
    ),
    BCRYPT_COST = Flag::new(
        Section::Auth,
        "bcrypt-cost",
        Kind::Unsigned,
        "10",
        "Cost of bcrypt password hashing, 4 to 31; each step doubles the time.",
    ),
    AUTH_TOKEN_TTL = Flag::new(
        Section::Auth,
        "auth-token-ttl",
        Kind::Unsigned,
        "300",
        "Idle lifetime of a simple token, in seconds.",
    ),
];
