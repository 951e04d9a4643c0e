//! TLS configuration errors.

/// An error in the TLS configuration. The messages match those of etcd and Go
/// (`docs/reference/tls.md`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Only one of the certificate and the key was given.
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    HalfPair {
        /// The key file, or empty.
        key: String,
        /// The certificate file, or empty.
        cert: String,
    },
    /// Only one of the client certificate and the client key was given. The unmatched bracket is in
    /// etcd's message too.
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: {cert}]"
    )]
    HalfClientPair {
        /// The key file, or empty.
        key: String,
        /// The certificate file, or empty.
        cert: String,
    },
    /// A peer listener with the scheme `https` has no certificate.
    #[error("cannot listen on TLS for {address}: KeyFile and CertFile are not presented")]
    NotPresented {
        /// The listener's `host:port`.
        address: String,
    },
    /// Both allowed common names and allowed host names were given.
    #[error(
        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={cns}, hostnames={hostnames})"
    )]
    TwoLists {
        /// The common names, quoted.
        cns: String,
        /// The host names, quoted.
        hostnames: String,
    },
    /// A file cannot be read: `open <path>: <reason>`.
    #[error("{operation} {path}: {reason}")]
    File {
        /// The operation that failed, such as `open` or `read`.
        operation: &'static str,
        /// Path of the file.
        path: String,
        /// The OS error message.
        reason: String,
    },
    /// A certificate, key or revocation list is malformed.
    #[error("{0}")]
    Malformed(String),
    /// The cipher suite name is unknown.
    #[error("unexpected TLS cipher suite {0}")]
    UnknownSuite(String),
    /// The cipher suite is known to etcd but not supported by Stele.
    #[error(
        "TLS cipher suite {0} is not supported: only suites with forward secrecy and authenticated encryption are \
         (TLS_ECDHE_{{ECDSA,RSA}}_WITH_{{AES_128_GCM_SHA256,AES_256_GCM_SHA384,CHACHA20_POLY1305_SHA256}} and those of \
         TLS 1.3)"
    )]
    UnsupportedSuite(String),
    /// The cipher suite list contains neither of the two suites that HTTP/2 requires.
    #[error(
        "http2: TLSConfig.CipherSuites is missing an HTTP/2-required AES_128_GCM_SHA256 cipher (need at least one of \
         TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 or TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256)"
    )]
    SuiteOfHttp2,
    /// The TLS version name is unknown.
    #[error("unexpected TLS version {0} (must be one of: TLS1.2, TLS1.3)")]
    UnknownVersion(String),
    /// The minimum version is greater than the maximum version.
    #[error("min version ({min}) is greater than max version ({max})")]
    VersionOrder {
        /// The minimum version.
        min: &'static str,
        /// The maximum version.
        max: &'static str,
    },
    /// Cipher suites were given although only TLS 1.3 is enabled, whose suites are not
    /// configurable.
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    SuitesOfTls13,
    /// The validity of a self-signed certificate is zero years or extends beyond the year 9999.
    #[error("{0}")]
    Validity(&'static str),
}

impl Error {
    /// Creates the error for a file that cannot be opened or read.
    pub(crate) fn file(operation: &'static str, path: &str, error: &std::io::Error) -> Self {
        Self::File {
            operation,
            path: path.to_owned(),
            reason: go_compat::os_error(error),
        }
    }
}
