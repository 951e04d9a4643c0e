//! Go-compatible error messages and alert descriptions.

use jiff::SignedDuration;
use jiff::civil::DateTime;
use rustls::{AlertDescription, CipherSuite, Error, PeerIncompatible};

use crate::formats::raw_hello::RawHello;

/// Formats a list of strings like Go's `%q`.
pub(crate) fn quoted_list<T: AsRef<str>>(items: &[T]) -> String {
    let items: Vec<String> = items
        .iter()
        .map(|item| go_compat::quote(item.as_ref()))
        .collect();
    format!("[{}]", items.join(" "))
}

/// Formats a Unix timestamp in RFC 3339, in UTC.
pub(crate) fn rfc3339(unix: i64) -> String {
    // `jiff::Timestamp` ends before 9999-12-31, the expiry of certificates that do not expire.
    const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
    match EPOCH.checked_add(SignedDuration::from_secs(unix)) {
        Ok(at) => format!("{at}Z"),
        Err(_) => format!("@{unix}"),
    }
}

/// The parts of a ClientHello that error messages quote.
#[derive(Clone, Debug, Default)]
pub(crate) struct Offer {
    pub(crate) server_name: String,
    pub(crate) protocols: Vec<Vec<u8>>,
    pub(crate) suites: Vec<CipherSuite>,
    /// Whether the server name was hidden from rustls (see `server/server_name.rs`).
    pub(crate) name_hidden: bool,
    pub(crate) raw: RawHello,
}

/// Returns Go's message for a failed handshake. On a server, `offer` describes the ClientHello.
pub(crate) fn handshake_error(error: &Error, offer: &Offer) -> String {
    match error {
        Error::NoCertificatesPresented => "tls: client didn't provide a certificate".to_owned(),
        Error::AlertReceived(alert) => format!("remote error: tls: {}", alert_text(*alert)),
        Error::NoApplicationProtocol => {
            let names: Vec<_> = offer
                .protocols
                .iter()
                .map(|name| String::from_utf8_lossy(name))
                .collect();
            let names = quoted_list(&names);
            format!("tls: client requested unsupported application protocols ({names})")
        }
        Error::PeerIncompatible(reason) => incompatible(reason, offer),
        Error::InvalidMessage(_) => "local error: tls: error decoding message".to_owned(),
        Error::DecryptError => "local error: tls: bad record MAC".to_owned(),
        Error::PeerSentOversizedRecord => "local error: tls: record overflow".to_owned(),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            "local error: tls: unexpected message".to_owned()
        }
        other => format!("tls: {other}"),
    }
}

fn incompatible(reason: &PeerIncompatible, offer: &Offer) -> String {
    match reason {
        PeerIncompatible::NoCipherSuitesInCommon => {
            let offered: Vec<String> = offer
                .suites
                .iter()
                .map(|suite| format!("{:x}", u16::from(*suite)))
                .collect();
            format!(
                "tls: no cipher suite supported by both client and server; client offered: [{}]",
                offered.join(" ")
            )
        }
        PeerIncompatible::SupportedVersionsExtensionRequired
        | PeerIncompatible::ServerDoesNotSupportTls12Or13
        | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig
        | PeerIncompatible::Tls12NotOffered
        | PeerIncompatible::Tls12NotOfferedOrEnabled => {
            let versions = offer.raw.versions().unwrap_or_default();
            format!("tls: client offered only unsupported versions: {versions}")
        }
        PeerIncompatible::NoKxGroupsInCommon => {
            "tls: no ECDHE curve supported by both client and server".to_owned()
        }
        PeerIncompatible::NoSignatureSchemesInCommon => {
            "tls: peer doesn't support any of the certificate's signature algorithms".to_owned()
        }
        other => format!("tls: peer is incompatible: {other:?}"),
    }
}

/// Returns Go's description of an alert received from the other side.
fn alert_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CloseNotify => "close notify",
        AlertDescription::UnexpectedMessage => "unexpected message",
        AlertDescription::BadRecordMac => "bad record MAC",
        AlertDescription::DecryptionFailed => "decryption failed",
        AlertDescription::RecordOverflow => "record overflow",
        AlertDescription::DecompressionFailure => "decompression failure",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::IllegalParameter => "illegal parameter",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecodeError => "error decoding message",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::ExportRestriction => "export restriction",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::InsufficientSecurity => "insufficient security level",
        AlertDescription::InternalError => "internal error",
        AlertDescription::InappropriateFallback => "inappropriate fallback",
        AlertDescription::UserCanceled => "user canceled",
        AlertDescription::NoRenegotiation => "no renegotiation",
        AlertDescription::MissingExtension => "missing extension",
        AlertDescription::UnsupportedExtension => "unsupported extension",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::UnknownPSKIdentity => "unknown PSK identity",
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::NoApplicationProtocol => "no application protocol",
        other => return format!("alert({})", u8::from(other)),
    };
    text.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_match_go_format() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00Z");
        assert_eq!(rfc3339(1_795_187_259), "2026-11-20T15:07:39Z");
        assert_eq!(rfc3339(253_402_300_799), "9999-12-31T23:59:59Z");
        assert_eq!(rfc3339(i64::MAX), "@9223372036854775807");
    }

    #[test]
    fn errors_quote_the_client_offer() {
        let offer = Offer {
            server_name: String::new(),
            protocols: vec![b"foo".to_vec()],
            suites: vec![CipherSuite::from(0xc024), CipherSuite::from(0x00ff)],
            name_hidden: false,
            raw: RawHello::default(),
        };
        assert_eq!(
            handshake_error(&Error::NoApplicationProtocol, &offer),
            "tls: client requested unsupported application protocols ([\"foo\"])"
        );
        assert_eq!(
            handshake_error(&PeerIncompatible::NoCipherSuitesInCommon.into(), &offer),
            "tls: no cipher suite supported by both client and server; client offered: [c024 ff]"
        );
        assert_eq!(
            handshake_error(
                &Error::AlertReceived(AlertDescription::BadCertificate),
                &offer
            ),
            "remote error: tls: bad certificate"
        );
    }
}
