//! Pass-through calls with undecoded messages, for proxies.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, skip_field};

use crate::rpc::repeat_of;
use crate::{Client, Duplex, Error, Messages};

/// A message in wire format, which is forwarded without decoding.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Encoded(pub Bytes);

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Encoded({} bytes)", self.0.len())
    }
}

impl Message for Encoded {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    /// Only nested messages are decoded field by field, and this type is never nested.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), prost::DecodeError> {
        skip_field(wire_type, tag, buffer, context)
    }

    fn merge(&mut self, mut buffer: impl Buf) -> Result<(), prost::DecodeError> {
        let length = buffer.remaining();
        self.0 = buffer.copy_to_bytes(length);
        Ok(())
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Methods are given by their gRPC path, such as `/etcdserverpb.KV/Range`. The retry policy is the
/// same as for the typed methods.
impl Client {
    /// Makes a unary call.
    pub async fn relay(&self, method: &'static str, request: Bytes) -> Result<Bytes, Error> {
        let response: Encoded = self
            .unary(method, repeat_of(method), &Encoded(request))
            .await?;
        Ok(response.0)
    }

    /// Makes a server-streaming call.
    pub async fn relay_answers(
        &self,
        method: &'static str,
        request: Bytes,
    ) -> Result<Messages<Encoded>, Error> {
        self.server_stream(method, repeat_of(method), &Encoded(request))
            .await
    }

    /// Opens a bidirectional stream. It is not retried.
    pub async fn relay_both(
        &self,
        method: &'static str,
    ) -> Result<Duplex<Encoded, Encoded>, Error> {
        self.duplex(method).await
    }
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::PutRequest;

    use super::*;

    #[test]
    fn round_trips_without_copying() {
        let put = PutRequest {
            key: "k".into(),
            lease: 7,
            ..Default::default()
        };
        let bytes = Bytes::from(put.encode_to_vec());
        let encoded = Encoded::decode(bytes.clone()).unwrap();
        assert_eq!(encoded.0.as_ptr(), bytes.as_ptr(), "decoding must not copy");
        assert_eq!(encoded.encode_to_vec(), bytes);
    }
}
