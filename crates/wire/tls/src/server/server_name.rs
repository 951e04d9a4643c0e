//! Workaround for SNI values that rustls rejects, such as `etcd.1`, `a-` or a name with a port.
//!
//! The server does not need the name, so it hides it from rustls by changing the extension type to
//! an unassigned one. Both sides must compute the same handshake transcript, so every hash and
//! signature check restores the ClientHello to the bytes that the client sent.
//!
//! The restoring hash needs the whole ClientHello at the start of one input, which rustls does not
//! promise; `tests/integration/handshake.rs` checks it. Such a name is still rejected if the
//! ClientHello spans several records, or is repeated after a HelloRetryRequest.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider, aws_lc_rs};
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use crate::formats::raw_hello::Reader;

/// Extension types: `server_name`, and the unassigned type that replaces it.
const SERVER_NAME: [u8; 2] = [0, 0];
const HIDDEN_SERVER_NAME: [u8; 2] = [0xff, 0x5a];
/// Length of a record header, and the content type of handshake records.
const RECORD_HEADER_LEN: usize = 5;
const HANDSHAKE: u8 = 22;
/// Handshake message type of a ClientHello.
const CLIENT_HELLO: u8 = 1;

/// Hides the server name in a ClientHello record and returns it. Returns `None` if there is no name
/// or the message spans several records.
pub(crate) fn hide(sent: &mut [u8]) -> Option<String> {
    if *sent.first()? != HANDSHAKE {
        return None;
    }
    let length = usize::from(u16::from_be_bytes([*sent.get(3)?, *sent.get(4)?]));
    let message = sent.get_mut(RECORD_HEADER_LEN..RECORD_HEADER_LEN + length)?;
    let (number, content) = extension(message, SERVER_NAME)?;
    // Skip the list length, the name type and the name length.
    let name = message[content].get(5..).unwrap_or_default();
    let name = String::from_utf8_lossy(name).into_owned();
    message[number].copy_from_slice(&HIDDEN_SERVER_NAME);
    Some(name)
}

/// Returns `messages` as the client sent them, undoing [`hide`] on the first one if necessary.
pub(crate) fn restored(messages: &[u8]) -> Cow<'_, [u8]> {
    match extension(messages, HIDDEN_SERVER_NAME) {
        None => messages.into(),
        Some((number, _)) => {
            let mut messages = messages.to_vec();
            messages[number].copy_from_slice(&SERVER_NAME);
            messages.into()
        }
    }
}

/// Returns the byte ranges of an extension's type and content in a ClientHello.
fn extension(message: &[u8], wanted: [u8; 2]) -> Option<(Range<usize>, Range<usize>)> {
    if message.first() != Some(&CLIENT_HELLO) {
        return None;
    }
    let mut rest = Reader(message);
    // Skip the type, length, version and random, then the session ID, cipher suites and compression
    // methods.
    rest.take(4 + 2 + 32)?;
    for width in [1, 2, 1] {
        rest.length_prefixed(width)?;
    }
    let end = rest.0.len();
    let mut extensions = Reader(rest.length_prefixed(2)?);
    let mut at = message.len() - end + 2;
    while !extensions.0.is_empty() {
        let number = extensions.take(2)?;
        let content = extensions.length_prefixed(2)?;
        if number == wanted {
            return Some((at..at + 2, at + 4..at + 4 + content.len()));
        }
        at += 4 + content.len();
    }
    None
}

/// Returns a provider with the same suites, for a connection whose server name is hidden.
pub(crate) fn provider(base: &CryptoProvider) -> CryptoProvider {
    let mut provider = base.clone();
    for suite in &mut provider.cipher_suites {
        let restoring = RESTORING_SUITES
            .iter()
            .find(|other| other.suite() == suite.suite());
        *suite = *restoring.unwrap_or(suite);
    }
    provider
}

/// All cipher suites, with hash functions that [restore](restored) their input.
static RESTORING_SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
    let all = aws_lc_rs::ALL_CIPHER_SUITES.iter();
    all.map(|suite| match suite {
        SupportedCipherSuite::Tls12(suite) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: restoring(&suite.common),
                ..**suite
            })))
        }
        SupportedCipherSuite::Tls13(suite) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: restoring(&suite.common),
                ..**suite
            })))
        }
    })
    .collect()
});

fn restoring(common: &CipherSuiteCommon) -> CipherSuiteCommon {
    CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(RestoringHash(common.hash_provider))),
        ..*common
    }
}

struct RestoringHash(&'static dyn Hash);

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RestoringContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&restored(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct RestoringContext(Box<dyn Context>);

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&restored(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a record that contains a ClientHello with two extensions.
    fn hello() -> Vec<u8> {
        let mut body = vec![3, 3];
        body.extend([7; 32]);
        body.extend([0, 0, 2, 0x13, 1, 1, 0]);
        let name = b"etcd.1";
        let mut extensions = vec![0, 0x2b, 0, 3, 2, 3, 4, 0, 0, 0, 11, 0, 9, 0, 0, 6];
        extensions.extend(name);
        body.extend((extensions.len() as u16).to_be_bytes());
        body.extend(extensions);
        let mut sent = vec![
            HANDSHAKE,
            3,
            1,
            0,
            body.len() as u8 + 4,
            1,
            0,
            0,
            body.len() as u8,
        ];
        sent.extend(body);
        sent
    }

    #[test]
    fn hidden_name_is_restored() {
        let sent = hello();
        let mut hidden = sent.clone();
        assert_eq!(hide(&mut hidden).unwrap(), "etcd.1");
        assert_ne!(hidden, sent);
        assert_eq!(
            *restored(&hidden[RECORD_HEADER_LEN..]),
            sent[RECORD_HEADER_LEN..]
        );
        assert_eq!(hide(&mut hidden), None);
        assert!(matches!(
            restored(&sent[RECORD_HEADER_LEN..]),
            Cow::Borrowed(_)
        ));
    }

    #[test]
    fn truncated_input_never_panics() {
        let sent = hello();
        for end in 0..sent.len() {
            assert_eq!(hide(&mut sent[..end].to_vec()), None);
            let _ = restored(&sent[end..]);
        }
    }
}
