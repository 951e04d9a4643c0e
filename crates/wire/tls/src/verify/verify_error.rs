//! Certificate verification errors.

use std::fmt;

use rustls::CertificateError;

use crate::go;

/// Why a certificate was rejected. `Display` prints the message of Go's verifier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VerifyError {
    /// No path leads to a trusted CA.
    UnknownAuthority,
    /// The certificate has expired.
    Expired { now: i64, not_after: i64 },
    /// The certificate is not yet valid.
    NotYetValid { now: i64, not_before: i64 },
    /// The extended key usage of the certificate, or of one of its CAs, does not allow this use.
    IncompatibleUsage,
    /// Any other reason, with its message.
    Other(String),
}

impl fmt::Display for VerifyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const VALIDITY_PREFIX: &str =
            "x509: certificate has expired or is not yet valid: current time";
        match self {
            Self::UnknownAuthority => f.write_str("x509: certificate signed by unknown authority"),
            Self::Expired { now, not_after } => {
                write!(
                    f,
                    "{VALIDITY_PREFIX} {} is after {}",
                    go::rfc3339(*now),
                    go::rfc3339(*not_after)
                )
            }
            Self::NotYetValid { now, not_before } => {
                write!(
                    f,
                    "{VALIDITY_PREFIX} {} is before {}",
                    go::rfc3339(*now),
                    go::rfc3339(*not_before)
                )
            }
            Self::IncompatibleUsage => {
                f.write_str("x509: certificate specifies an incompatible key usage")
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}

impl VerifyError {
    /// Returns the error that makes rustls send the same alert as Go.
    pub(crate) fn alert(&self) -> rustls::Error {
        rustls::Error::InvalidCertificate(match self {
            Self::UnknownAuthority => CertificateError::UnknownIssuer,
            Self::Expired { .. } | Self::NotYetValid { .. } => CertificateError::Expired,
            // Becomes the alert `bad_certificate`.
            Self::IncompatibleUsage | Self::Other(_) => CertificateError::BadEncoding,
        })
    }

    pub(crate) fn unauthorized_name(detail: &str) -> Self {
        Self::Other(format!(
            "x509: a root or intermediate certificate is not authorized to sign for this name: {detail}"
        ))
    }

    pub(crate) fn invalid_policies() -> Self {
        Self::Other(
            "x509: no valid chains built: candidate chains with invalid policies".to_owned(),
        )
    }

    pub(crate) fn path_length() -> Self {
        Self::Other("x509: too many intermediates for path length constraint".to_owned())
    }

    pub(crate) fn critical_extension() -> Self {
        Self::Other("x509: unhandled critical extension".to_owned())
    }

    pub(crate) fn malformed() -> Self {
        Self::Other("x509: malformed certificate".to_owned())
    }
}
