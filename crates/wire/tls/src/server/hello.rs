//! ClientHello reader.

use std::io;

use rustls::PeerMisbehaved;
use rustls::server::{Accepted, Acceptor};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::formats::raw_hello::RawHello;
use crate::go::Offer;
use crate::server::server_name;
use crate::server::sniff::looks_like_tls;

/// Why no ClientHello could be read.
#[derive(Debug)]
pub(crate) enum HelloError {
    /// The client closed the connection without sending anything.
    Closed,
    /// The client closed the connection in the middle of the message.
    Truncated,
    /// The client is not using TLS.
    Plaintext,
    /// The message is invalid. An alert has been sent to the client.
    Invalid(rustls::Error),
    /// The connection failed.
    Io(io::Error),
}

/// Reads the ClientHello. Plaintext is detected by its first byte and gets no response, as in etcd.
pub(crate) async fn read<IO>(io: &mut IO) -> Result<(Accepted, Offer), HelloError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut acceptor = Acceptor::default();
    let mut buffer = [0; 4096];
    let mut started = false;
    let mut raw = RawHello::default();
    loop {
        let count = io.read(&mut buffer).await.map_err(HelloError::Io)?;
        if count == 0 {
            return Err(if started {
                HelloError::Truncated
            } else {
                HelloError::Closed
            });
        }
        if !started && !looks_like_tls(buffer[0]) {
            return Err(HelloError::Plaintext);
        }
        started = true;
        raw.add(&buffer[..count]);
        // Any data after the message in the same read stays in the acceptor's buffer. Both that
        // buffer and the message length are bounded.
        let mut rest = &buffer[..count];
        while !rest.is_empty() {
            acceptor.read_tls(&mut rest).map_err(HelloError::Io)?;
        }
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                let offer = offer(&accepted, raw);
                return Ok((accepted, offer));
            }
            Ok(None) => {}
            Err((error, mut alert)) => {
                if error == PeerMisbehaved::ServerNameMustContainOneHostName.into()
                    && let Some(parsed) = without_name(&raw)
                {
                    return Ok(parsed);
                }
                let mut bytes = Vec::new();
                let _ = alert.write_all(&mut bytes);
                let _ = io.write_all(&bytes).await;
                return Err(HelloError::Invalid(error));
            }
        }
    }
}

/// Parses the ClientHello again with its server name hidden.
fn without_name(raw: &RawHello) -> Option<(Accepted, Offer)> {
    let mut sent = raw.complete()?.to_vec();
    let name = server_name::hide(&mut sent)?;
    let mut acceptor = Acceptor::default();
    let mut rest = &sent[..];
    while !rest.is_empty() {
        acceptor.read_tls(&mut rest).ok()?;
    }
    let accepted = acceptor.accept().ok()??;
    let offer = Offer {
        server_name: name,
        name_hidden: true,
        ..offer(&accepted, raw.clone())
    };
    Some((accepted, offer))
}

fn offer(accepted: &Accepted, raw: RawHello) -> Offer {
    let hello = accepted.client_hello();
    Offer {
        server_name: hello.server_name().unwrap_or_default().to_owned(),
        protocols: hello
            .alpn()
            .into_iter()
            .flatten()
            .map(<[u8]>::to_vec)
            .collect(),
        suites: hello.cipher_suites().to_vec(),
        name_hidden: false,
        raw,
    }
}
