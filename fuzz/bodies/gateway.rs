//! Fuzz body for JSON gateway requests. The first byte selects the method.

use std::sync::{Arc, OnceLock};

use api::etcdserverpb as pb;
use json_gateway::{MessageId, ROUTES, Renderer, Schema, Splitter};
use prost::Message;

/// Maximum size of one JSON value, in bytes.
const LIMIT: usize = 1 << 20;

/// Parses the input both whole and in chunks. The result must be valid protobuf and must survive a
/// round trip through JSON.
pub fn run(input: &[u8]) {
    static SCHEMA: OnceLock<Arc<Schema>> = OnceLock::new();
    let schema = SCHEMA.get_or_init(|| Arc::new(Schema::for_client_api()));
    let Some((which, stream)) = input.split_first() else {
        return;
    };
    let route = ROUTES[usize::from(*which) % ROUTES.len()];
    let id = schema.message(route.request).expect("its message is known");
    let values = split(stream, stream.len().max(1));
    assert_eq!(split(stream, 3), values);
    for value in values {
        let Ok(encoded) = schema.decode(id, &value) else {
            continue;
        };
        match route.path {
            "kv/range" => same::<pb::RangeRequest>(schema, id, &encoded),
            "kv/put" => same::<pb::PutRequest>(schema, id, &encoded),
            "kv/deleterange" => same::<pb::DeleteRangeRequest>(schema, id, &encoded),
            "lease/grant" => same::<pb::LeaseGrantRequest>(schema, id, &encoded),
            // No response has a list of numbers like this request's, so it cannot be rendered back.
            "watch" => drop(pb::WatchRequest::decode(&*encoded).expect("protobuf")),
            "auth/role/grant" => same::<pb::AuthRoleGrantPermissionRequest>(schema, id, &encoded),
            "auth/user/add" => same::<pb::AuthUserAddRequest>(schema, id, &encoded),
            _ => {
                let _ = Renderer::whole(schema, id, &encoded, &mut String::new());
            }
        }
    }
}

/// Returns the values of a stream that arrives in chunks of `piece` bytes, up to the first error.
fn split(stream: &[u8], piece: usize) -> Vec<Vec<u8>> {
    let mut splitter = Splitter::new(LIMIT);
    let mut values = Vec::new();
    for mut part in stream.chunks(piece) {
        while !part.is_empty() {
            match splitter.next(&mut part) {
                Ok(value) => values.extend(value),
                Err(_) => return values,
            }
        }
    }
    values.extend(splitter.end().ok().flatten());
    values
}

fn same<M: Message + Default + PartialEq + std::fmt::Debug>(
    schema: &Arc<Schema>,
    id: MessageId,
    encoded: &[u8],
) {
    let message = M::decode(encoded).expect("what was read is protobuf");
    let mut json = String::new();
    Renderer::whole(schema, id, &message.encode_to_vec(), &mut json).expect("it can be written");
    let again = schema.decode(id, json.as_bytes()).expect("and read again");
    assert_eq!(M::decode(&*again).expect("as protobuf"), message, "{json}");
}
