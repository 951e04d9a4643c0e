//! v2 API requests in the log, and their application to the tree.

use api::raftpb::{ConfChange, Entry, EntryType};
use membership::{Change, FatalError};
use prost::Message as _;

use crate::Store;
use crate::tree::{Id, NewNode};

/// A v2 API request. Strings are stored as bytes, because etcd accepted invalid UTF-8.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Request {
    /// The request ID.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// `PUT`, `POST`, `DELETE`, `QGET` or `SYNC`.
    #[prost(bytes = "vec", tag = "2")]
    pub method: Vec<u8>,
    /// The key, including its subtree: `/1/foo`.
    #[prost(bytes = "vec", tag = "3")]
    pub path: Vec<u8>,
    /// The new value.
    #[prost(bytes = "vec", tag = "4")]
    pub value: Vec<u8>,
    /// Whether the request targets a directory.
    #[prost(bool, tag = "5")]
    pub dir: bool,
    /// The value that the key must have; empty for any.
    #[prost(bytes = "vec", tag = "6")]
    pub prev_value: Vec<u8>,
    /// The modified index that the key must have; 0 for any.
    #[prost(uint64, tag = "7")]
    pub prev_index: u64,
    /// Whether the key must exist or must not exist, if set.
    #[prost(bool, optional, tag = "8")]
    pub prev_exist: Option<bool>,
    /// The expiry time in nanoseconds since 1970; 0 for never.
    #[prost(int64, tag = "9")]
    pub expiration: i64,
    /// Whether the request includes all descendants.
    #[prost(bool, tag = "12")]
    pub recursive: bool,
    /// The time of a `SYNC`, in nanoseconds since 1970.
    #[prost(int64, tag = "15")]
    pub time: i64,
    /// Whether to update only the expiry time and keep the value.
    #[prost(bool, optional, tag = "17")]
    pub refresh: Option<bool>,
}

/// The fields of an `InternalRaftRequest` that etcd 3.5 also applies to the v2 store.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(message, optional, tag = "2")]
    v2: Option<Request>,
    #[prost(message, optional, tag = "1300")]
    version: Option<api::membershippb::ClusterVersionSetRequest>,
    #[prost(message, optional, tag = "1301")]
    attributes: Option<api::membershippb::ClusterMemberAttrSetRequest>,
}

/// Why a request was rejected. The client received this error when the request was first applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)] // the messages document the variants
pub enum RequestError {
    #[error("Key not found")]
    NotFound,
    #[error("Compare failed")]
    CompareFailed,
    #[error("Not a file")]
    NotAFile,
    #[error("Not a directory")]
    NotADirectory,
    #[error("Key already exists")]
    Exists,
    #[error("Root is read only")]
    ReadOnly,
    #[error("Directory not empty")]
    NotEmpty,
    #[error("Path too deep")]
    TooDeep,
    #[error("Unknown method")]
    UnknownMethod,
}

/// Expiry times before the year 2000, in nanoseconds since 1970, mean "never".
const MIN_EXPIRY_NANOS: i64 = 946_684_800_000_000_000;

/// Path budget granted per byte of a request. Deeper average nesting is treated as a memory
/// exhaustion attack.
const PATH_BUDGET_PER_BYTE: usize = 64;

impl Request {
    /// Decodes the v2 request in the data of a normal entry, if there is one.
    pub fn in_entry(data: &[u8]) -> Option<Self> {
        if membership::is_legacy_entry(data) {
            return Self::decode(data).ok();
        }
        Envelope::decode(data).ok()?.v2
    }

    /// Returns whether the request publishes a member's name and client URLs.
    pub fn is_member_attributes(&self) -> bool {
        let path = String::from_utf8_lossy(&self.path);
        self.method == b"PUT" && matches!(clean(&path)[..], ["0", "members", _, "attributes"])
    }

    fn new_node(&self, value: Vec<u8>) -> NewNode {
        NewNode {
            value: (!self.dir).then_some(value),
            expires: Some(self.expiration).filter(|time| *time >= MIN_EXPIRY_NANOS),
        }
    }

    /// Returns whether the request is conditional on a previous value or index.
    fn has_comparison(&self) -> bool {
        self.prev_index > 0 || !self.prev_value.is_empty()
    }

    /// Returns the value to write, or `None` to keep the old one.
    fn new_value(&self) -> Option<Vec<u8>> {
        (self.refresh != Some(true)).then(|| self.value.clone())
    }

    fn expiry(&self) -> Option<i64> {
        Some(self.expiration).filter(|time| *time != 0)
    }
}

impl Store {
    /// Applies a log entry: a v2 request, a conf change, or a v3 request that is mirrored in this
    /// store. Other entries have no effect. Fails on a conf change that no etcd release could have
    /// written.
    pub fn apply(&mut self, entry: &Entry) -> Result<(), FatalError> {
        self.apply_with(entry, None)
    }

    /// Like [`Store::apply`]. If the entry adds a learner, `learner_accepted` says whether it passed the learner limit;
    /// with `None`, etcd's default limit decides.
    pub fn apply_with(
        &mut self,
        entry: &Entry,
        learner_accepted: Option<bool>,
    ) -> Result<(), FatalError> {
        match EntryType::try_from(entry.r#type) {
            Ok(EntryType::ConfChange) => {
                let change = ConfChange::decode(entry.data.clone())
                    .map_err(|error| FatalError::BadContext(error.to_string()))?;
                self.change_members(&Change::decode(&change)?, learner_accepted);
            }
            Ok(EntryType::Normal) if !entry.data.is_empty() => self.apply_data(&entry.data),
            _ => {}
        }
        Ok(())
    }

    fn apply_data(&mut self, data: &[u8]) {
        self.add_path_budget(data.len() * PATH_BUDGET_PER_BYTE);
        if let Some(request) = Request::in_entry(data) {
            // A request rejected here was also rejected when etcd applied it.
            let _ = self.request(&request);
            return;
        }
        let envelope = Envelope::decode(data).unwrap_or_default();
        if let Some(set) = envelope.version {
            self.set_version(&set.ver);
        }
        if let Some(set) = envelope.attributes {
            let attributes = set.member_attributes.unwrap_or_default();
            self.set_attributes(set.member_id, &attributes.name, &attributes.client_urls);
        }
    }

    /// Applies a v2 request.
    pub fn request(&mut self, request: &Request) -> Result<(), RequestError> {
        let path = String::from_utf8_lossy(&request.path);
        let path = clean(&path);
        match &request.method[..] {
            b"PUT" => self.put(&path, request),
            b"POST" => {
                let name = format!("{:020}", self.index() + 1);
                let mut path = path;
                path.push(&name);
                self.create(&path, request.new_node(request.value.clone()), false)
            }
            b"DELETE" => self.delete(&path, request),
            b"SYNC" => {
                self.expire(request.time);
                Ok(())
            }
            b"GET" | b"QGET" => Ok(()),
            _ => Err(RequestError::UnknownMethod),
        }
    }

    fn put(&mut self, path: &[&str], request: &Request) -> Result<(), RequestError> {
        let is_unconditional = request.prev_exist.is_none() && !request.has_comparison();
        if is_unconditional && self.is_unknown_member_attributes(path) {
            return Ok(());
        }
        reject_read_only(path)?;
        match request.prev_exist {
            Some(false) => self.create(path, request.new_node(request.value.clone()), false),
            None if is_unconditional => {
                let value = match request.new_value() {
                    Some(value) => value,
                    None => self.value_of(path)?.to_vec(),
                };
                self.create(path, request.new_node(value), true)
            }
            _ if request.has_comparison() => {
                let id = self.find_matching(path, request)?;
                self.write(id, request.new_value(), request.expiry());
                Ok(())
            }
            _ => {
                let id = self.find(path).ok_or(RequestError::NotFound)?;
                if self.children(id).is_some() && !request.value.is_empty() {
                    return Err(RequestError::NotAFile);
                }
                self.write(id, request.new_value(), request.expiry());
                Ok(())
            }
        }
    }

    fn delete(&mut self, path: &[&str], request: &Request) -> Result<(), RequestError> {
        reject_read_only(path)?;
        let id = if request.has_comparison() {
            self.find_matching(path, request)?
        } else {
            self.find(path).ok_or(RequestError::NotFound)?
        };
        if let Some(children) = self.children(id) {
            if !request.dir && !request.recursive {
                return Err(RequestError::NotAFile);
            }
            if !children.is_empty() && !request.recursive {
                return Err(RequestError::NotEmpty);
            }
        }
        self.index += 1;
        self.remove(id);
        Ok(())
    }

    /// Returns the file at `path` if it satisfies the request's conditions.
    fn find_matching(&self, path: &[&str], request: &Request) -> Result<Id, RequestError> {
        let id = self.find(path).ok_or(RequestError::NotFound)?;
        let value = self.value_of(path)?;
        let has_index = [0, self.nodes[&id].modified].contains(&request.prev_index);
        if has_index && (request.prev_value.is_empty() || request.prev_value == value) {
            Ok(id)
        } else {
            Err(RequestError::CompareFailed)
        }
    }
}

/// Rejects changes to the root and to `/0` and `/1` themselves.
fn reject_read_only(path: &[&str]) -> Result<(), RequestError> {
    match path {
        [] | ["0" | "1"] => Err(RequestError::ReadOnly),
        _ => Ok(()),
    }
}

/// Splits a path into segments, normalized like Go's `path.Clean`.
fn clean(path: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names.pop();
            }
            name => names.push(name),
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn put(path: &str, value: &str) -> Request {
        Request {
            method: b"PUT".to_vec(),
            path: path.into(),
            value: value.into(),
            ..Request::default()
        }
    }

    /// Returns the path, value, created index and modified index of every key.
    fn keys(store: &Store) -> Vec<(String, String, u64, u64)> {
        let text = |value: &[u8]| String::from_utf8_lossy(value).into_owned();
        let one = |key: crate::Key<'_>| (key.path, text(key.value), key.created, key.modified);
        store.keys().map(one).collect()
    }

    #[test]
    fn a_plain_put_replaces_files_only() {
        let mut store = Store::new();
        store.request(&put("/1/a/b", "1")).unwrap();
        store.request(&put("/1//a/./c/../b", "2")).unwrap();
        assert_eq!(keys(&store), [("/a/b".into(), "2".into(), 2, 2)]);
        assert_eq!(
            store.request(&put("/1/a", "x")),
            Err(RequestError::NotAFile)
        );
        assert_eq!(
            store.request(&put("/1/a/b/c", "x")),
            Err(RequestError::NotADirectory)
        );
        for top in ["/", "/0", "/1", "1/..", ""] {
            assert_eq!(
                store.request(&put(top, "x")),
                Err(RequestError::ReadOnly),
                "{top}"
            );
        }
        assert_eq!(store.index(), 2);
    }

    #[test]
    fn conditions_are_enforced() {
        let mut store = Store::new();
        let exist = |path, value, exist| Request {
            prev_exist: Some(exist),
            ..put(path, value)
        };
        assert_eq!(
            store.request(&exist("/1/a", "1", true)),
            Err(RequestError::NotFound)
        );
        store.request(&exist("/1/a", "1", false)).unwrap();
        assert_eq!(
            store.request(&exist("/1/a", "2", false)),
            Err(RequestError::Exists)
        );
        store.request(&exist("/1/a", "2", true)).unwrap();
        assert_eq!(keys(&store), [("/a".into(), "2".into(), 1, 2)]);
        let swap = |prev_value: &str, prev_index| Request {
            prev_value: prev_value.into(),
            prev_index,
            ..put("/1/a", "3")
        };
        for (value, index) in [("1", 0), ("", 1), ("2", 1), ("1", 2)] {
            let rejected = store.request(&swap(value, index));
            assert_eq!(
                rejected,
                Err(RequestError::CompareFailed),
                "{value} {index}"
            );
        }
        store.request(&swap("2", 2)).unwrap();
        let delete = |prev_value: &str| Request {
            method: b"DELETE".to_vec(),
            ..swap(prev_value, 0)
        };
        assert_eq!(
            store.request(&delete("2")),
            Err(RequestError::CompareFailed)
        );
        store.request(&delete("3")).unwrap();
        assert_eq!((keys(&store), store.index()), (vec![], 4));
    }

    #[test]
    fn deleting_directories_requires_dir_or_recursive() {
        let mut store = Store::new();
        store.request(&put("/1/d/a", "1")).unwrap();
        let delete = |dir, recursive| Request {
            method: b"DELETE".to_vec(),
            dir,
            recursive,
            ..put("/1/d", "")
        };
        assert_eq!(
            store.request(&delete(false, false)),
            Err(RequestError::NotAFile)
        );
        assert_eq!(
            store.request(&delete(true, false)),
            Err(RequestError::NotEmpty)
        );
        store.request(&delete(false, true)).unwrap();
        assert_eq!(store.find(&["1", "d"]), None);
        let empty = Request {
            dir: true,
            ..put("/1/d", "")
        };
        store.request(&empty).unwrap();
        store.request(&delete(true, false)).unwrap();
        assert_eq!(store.nodes.len(), 3);
    }

    #[test]
    fn posts_create_in_order_keys() {
        let mut store = Store::new();
        for value in ["first", "second"] {
            let post = Request {
                method: b"POST".to_vec(),
                ..put("/1/queue", value)
            };
            store.request(&post).unwrap();
        }
        let name = |n: u64| format!("/queue/{n:020}");
        let want = [
            (name(1), "first".into(), 1, 1),
            (name(2), "second".into(), 2, 2),
        ];
        assert_eq!(keys(&store), want);
    }

    #[test]
    fn keys_expire_by_log_time() {
        let second = 1_000_000_000;
        let mut store = Store::new();
        let expiring = |path, value, after| Request {
            expiration: MIN_EXPIRY_NANOS + after * second,
            ..put(path, value)
        };
        let sync = |after| Request {
            method: b"SYNC".to_vec(),
            time: MIN_EXPIRY_NANOS + after * second,
            ..Request::default()
        };
        store.request(&expiring("/1/a", "1", 10)).unwrap();
        store.request(&expiring("/1/b", "2", 20)).unwrap();
        let lock = Request {
            dir: true,
            ..expiring("/1/lock", "", 30)
        };
        store.request(&lock).unwrap();
        store.request(&put("/1/lock/owner", "me")).unwrap();
        let refresh = Request {
            refresh: Some(true),
            prev_exist: Some(true),
            ..expiring("/1/a", "", 40)
        };
        store.request(&refresh).unwrap();
        store.request(&sync(19)).unwrap();
        assert_eq!(keys(&store).len(), 3);
        assert_eq!(keys(&store)[0], ("/a".into(), "1".into(), 1, 5));
        let owner = store.keys().last().and_then(|key| key.expires);
        assert_eq!(owner, Some(MIN_EXPIRY_NANOS + 30 * second));
        store.request(&sync(30)).unwrap();
        assert_eq!((keys(&store).len(), store.index()), (1, 7));
        // An update without an expiry time removes the TTL.
        let stay = Request {
            prev_exist: Some(true),
            ..put("/1/a", "3")
        };
        store.request(&stay).unwrap();
        store.request(&sync(1000)).unwrap();
        assert_eq!(keys(&store), [("/a".into(), "3".into(), 1, 8)]);
    }

    #[test]
    fn deep_paths_cannot_exhaust_memory() {
        let mut store = Store::new();
        store
            .request(&put(&format!("/1/a{}", "/b".repeat(1000)), "deep"))
            .unwrap();
        let rejected = store.request(&put(&format!("/1/b{}", "/b".repeat(100_000)), "deeper"));
        assert_eq!(rejected, Err(RequestError::TooDeep));
        assert_eq!(keys(&store).len(), 1);
    }

    #[test]
    fn any_bytes_are_values() {
        let mut store = Store::new();
        let request = Request {
            id: 7,
            value: vec![0xff, 0],
            ..put("/1/raw", "")
        };
        let entry = Entry {
            data: request.encode_to_vec().into(),
            ..Entry::default()
        };
        store.apply(&entry).unwrap();
        assert_eq!(store.keys().next().unwrap().value, [0xff, 0]);
    }

    proptest! {
        #[test]
        fn arbitrary_entries_do_not_panic(r#type in 0..3_i32, data in prop::collection::vec(any::<u8>(), 0..80)) {
            let entry = Entry { r#type, data: data.into(), ..Entry::default() };
            let _ = Store::new().apply(&entry);
        }

        #[test]
        fn arbitrary_requests_do_not_panic(requests in prop::collection::vec(
            ("(PUT|POST|DELETE|SYNC)", "/[01](/[ab.]{0,2}){0,3}", any::<(bool, bool, Option<bool>)>(), -2..3_i64), 0..20,
        )) {
            let mut store = Store::new();
            for (method, path, (dir, recursive, prev_exist), time) in requests {
                let request = Request {
                    method: method.into(),
                    dir,
                    recursive,
                    prev_exist,
                    expiration: time,
                    time: MIN_EXPIRY_NANOS + time,
                    ..put(&path, "v")
                };
                let _ = store.request(&request);
                let document = store.to_document();
                let read = Store::from_document(&document).unwrap();
                prop_assert_eq!(read.to_document(), document);
            }
        }
    }
}
