//! Legacy entries: cluster metadata that etcd 3.5 and older logged as v2 store requests.

use api::etcdserverpb::Request;
use prost::Message as _;

use crate::json::{object, string_field, strings_field};
use crate::member::attributes_json;
use crate::{FatalError, Version};

/// A v2 store request from the log of etcd 3.5 or older.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LegacyRequest {
    /// A member publishes its attributes; equivalent to `ClusterMemberAttrSetRequest`.
    SetAttributes {
        /// The member's ID.
        member_id: u64,
        /// The member's name.
        name: String,
        /// The member's client URLs.
        client_urls: Vec<String>,
    },
    /// Sets the cluster version; equivalent to `ClusterVersionSetRequest`.
    SetVersion(Version),
    /// Any other v2 request. No supported release keeps v2 data, so the entry is skipped.
    Other {
        /// `PUT`, `SYNC`, ….
        method: String,
        /// The key in the v2 store.
        path: String,
    },
}

/// Returns whether the data of a normal entry is a bare v2 request rather than an
/// `InternalRaftRequest`.
///
/// 3.5 writes every field of a v2 request. Field 2 is the method name and field 5 a number, whereas
/// an `InternalRaftRequest` has messages there, so the two cannot be confused.
pub fn is_legacy_entry(data: &[u8]) -> bool {
    let mut rest = data;
    while let Some((field, value, after)) = next_field(rest) {
        match (field, value) {
            (2, Value::Bytes(method)) => {
                const METHODS: [&[u8]; 6] = [b"PUT", b"POST", b"DELETE", b"GET", b"QGET", b"SYNC"];
                if METHODS.contains(&method) {
                    return true;
                }
            }
            (5, Value::Number) => return true,
            _ => {}
        }
        rest = after;
    }
    false
}

/// Returns whether an encoded message has any of these field numbers, without decoding it.
pub(crate) fn has_any_field(data: &[u8], numbers: &[u64]) -> bool {
    let mut rest = data;
    while let Some((field, _, after)) = next_field(rest) {
        if numbers.contains(&field) {
            return true;
        }
        rest = after;
    }
    false
}

/// The identifying fields of a v2 request. They are bytes, because users could store invalid UTF-8.
#[derive(Clone, PartialEq, prost::Message)]
struct BareRequest {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(bytes = "vec", tag = "2")]
    method: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    path: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    val: Vec<u8>,
}

impl LegacyRequest {
    /// Decodes a bare v2 request. Returns its request ID and the request.
    pub fn decode(data: &[u8]) -> Result<(u64, Self), FatalError> {
        let request =
            BareRequest::decode(data).map_err(|e| FatalError::BadContext(e.to_string()))?;
        let text = String::from_utf8_lossy;
        let method = text(&request.method);
        let path = text(&request.path);
        let parsed = Self::interpret(&method, &path, &text(&request.val))?;
        Ok((request.id, parsed))
    }

    /// Encodes a bare v2 request, the format that 3.4 and older understand.
    pub fn encode(&self, id: u64) -> Vec<u8> {
        let (method, path, val) = match self {
            Self::SetAttributes {
                member_id,
                name,
                client_urls,
            } => (
                "PUT",
                format!("/0/members/{}/attributes", go_compat::Hex(*member_id)),
                attributes_json(name, client_urls),
            ),
            Self::SetVersion(version) => ("PUT", "/0/version".to_owned(), version.to_string()),
            Self::Other { method, path } => (method.as_str(), path.clone(), String::new()),
        };
        let request = BareRequest {
            id,
            method: method.into(),
            path: path.into(),
            val: val.into(),
        };
        request.encode_to_vec()
    }

    /// Interprets a v2 request inside an `InternalRaftRequest`.
    pub fn from_request(request: &Request) -> Result<Self, FatalError> {
        Self::interpret(&request.method, &request.path, &request.val)
    }

    fn interpret(method: &str, path: &str, val: &str) -> Result<Self, FatalError> {
        let other = || Self::Other {
            method: method.to_owned(),
            path: path.to_owned(),
        };
        if method != "PUT" {
            return Ok(other());
        }
        if path == "/0/version" {
            let version = val.parse();
            return version
                .map(Self::SetVersion)
                .map_err(|_| FatalError::BadVersion(val.to_owned()));
        }
        let member = path.strip_prefix("/0/members/");
        let Some(member_id) = member
            .and_then(|m| m.strip_suffix("/attributes"))
            .and_then(go_compat::Hex::parse)
        else {
            return Ok(other());
        };
        let attributes = || {
            let map = object(val.as_bytes())?;
            Ok((
                string_field(&map, "name")?,
                strings_field(&map, "clientURLs")?,
            ))
        };
        let (name, client_urls) = attributes().map_err(FatalError::BadContext)?;
        Ok(Self::SetAttributes {
            member_id,
            name,
            client_urls,
        })
    }
}

enum Value<'a> {
    Bytes(&'a [u8]),
    Number,
}

/// Returns the next protobuf field's number and value, and the remaining bytes. Returns `None` at
/// the end or for malformed input.
fn next_field(data: &[u8]) -> Option<(u64, Value<'_>, &[u8])> {
    // Every entry ends here, and a decoding error would allocate.
    if data.is_empty() {
        return None;
    }
    let (tag, rest) = varint(data)?;
    match tag & 7 {
        0 => varint(rest).map(|(_, after)| (tag >> 3, Value::Number, after)),
        1 => Some((tag >> 3, Value::Number, rest.get(8..)?)),
        2 => {
            let (len, rest) = varint(rest)?;
            let len = usize::try_from(len).ok()?;
            Some((tag >> 3, Value::Bytes(rest.get(..len)?), rest.get(len..)?))
        }
        5 => Some((tag >> 3, Value::Number, rest.get(4..)?)),
        _ => None,
    }
}

fn varint(mut data: &[u8]) -> Option<(u64, &[u8])> {
    let value = prost::encoding::decode_varint(&mut data).ok()?;
    Some((value, data))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::requests::{publish_request, version_request};

    /// Encodes a v2 request as 3.5 does, with every scalar field present even if zero.
    fn encoded(method: &str, path: &str, val: &str) -> Vec<u8> {
        let mut out = vec![0x08, 42];
        for (tag, text) in [(0x12, method), (0x1a, path), (0x22, val)] {
            out.push(tag);
            out.push(text.len() as u8);
            out.extend_from_slice(text.as_bytes());
        }
        out.extend_from_slice(&[
            0x28, 0, 0x32, 0, 0x38, 0, 0x48, 0, 0x50, 0, 0x58, 0, 0x60, 0,
        ]);
        out.extend_from_slice(&[0x68, 0, 0x70, 0, 0x78, 0, 0x80, 1, 0]);
        out
    }

    #[test]
    fn requests_of_3_5_are_understood() {
        let attributes = encoded(
            "PUT",
            "/0/members/8e9e05c52164694d/attributes",
            r#"{"name":"m1","clientURLs":["http://c:1"]}"#,
        );
        let want = LegacyRequest::SetAttributes {
            member_id: 0x8e9e_05c5_2164_694d,
            name: "m1".to_owned(),
            client_urls: vec!["http://c:1".to_owned()],
        };
        assert!(is_legacy_entry(&attributes));
        assert_eq!(LegacyRequest::decode(&attributes), Ok((42, want)));

        let version = encoded("PUT", "/0/version", "3.5.0");
        assert!(is_legacy_entry(&version));
        assert_eq!(
            LegacyRequest::decode(&version),
            Ok((42, LegacyRequest::SetVersion(Version::V3_5)))
        );

        let sync = encoded("SYNC", "", "");
        assert!(is_legacy_entry(&sync));
        let other = LegacyRequest::Other {
            method: "SYNC".to_owned(),
            path: String::new(),
        };
        assert_eq!(LegacyRequest::decode(&sync), Ok((42, other)));
        assert!(matches!(
            LegacyRequest::decode(&encoded("PUT", "/1/foo", "bar")),
            Ok((42, LegacyRequest::Other { .. }))
        ));
    }

    #[test]
    fn requests_round_trip() {
        for request in [
            LegacyRequest::SetAttributes {
                member_id: 0xab,
                name: "m".to_owned(),
                client_urls: vec!["http://c:1".to_owned()],
            },
            LegacyRequest::SetVersion(Version::new(3, 4, 0)),
        ] {
            let data = request.encode(9);
            assert!(is_legacy_entry(&data));
            assert_eq!(api::raft_request_id(&data), Some(9));
            assert_eq!(LegacyRequest::decode(&data), Ok((9, request)));
        }
    }

    #[test]
    fn user_values_need_not_be_utf8() {
        let mut data = encoded("PUT", "/1/a", "xy");
        let value = data.iter().position(|byte| *byte == b'x').unwrap();
        data[value] = 0xff;
        assert!(is_legacy_entry(&data));
        let (_, request) = LegacyRequest::decode(&data).unwrap();
        assert!(matches!(request, LegacyRequest::Other { path, .. } if path == "/1/a"));
    }

    #[test]
    fn current_requests_are_not_legacy() {
        let requests = [
            publish_request(1, 2, "m", &[]),
            version_request(1, Version::V3_6),
            api::etcdserverpb::InternalRaftRequest {
                id: 7,
                delete_range: Some(api::etcdserverpb::DeleteRangeRequest {
                    key: "PUT".into(),
                    ..Default::default()
                }),
                ..Default::default()
            },
        ];
        for request in requests {
            assert!(!is_legacy_entry(&request.encode_to_vec()));
        }
        assert!(!is_legacy_entry(&[]));
    }

    #[test]
    fn rejects_invalid_values() {
        for (path, val) in [("/0/version", "x"), ("/0/members/1/attributes", "{")] {
            assert!(
                LegacyRequest::decode(&encoded("PUT", path, val)).is_err(),
                "{path}"
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..80)) {
            let _ = is_legacy_entry(&bytes);
            let _ = LegacyRequest::decode(&bytes);
        }
    }
}
