//! `dump db`: prints the records of a database.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::authpb::{Role, User};
use api::leasepb::Lease;
use api::mvccpb::KeyValue;
use backend::Bucket;
use data_dir::DataDir;
use go_compat::{quote, quote_bytes};
use mvcc::Revision;
use prost::Message as _;

use crate::Error;
use crate::files::{self, Database};

/// Resolves an argument, either a database file or a data directory, to the database file.
pub fn resolve_file(argument: &Path) -> Result<PathBuf, Error> {
    files::must_exist(argument)?;
    let path = if argument.is_dir() {
        DataDir::new(argument, None).db()
    } else {
        argument.to_path_buf()
    };
    files::must_exist(&path)?;
    Ok(path)
}

/// Opens the database that an argument names.
pub fn open(argument: &Path, timeout: Option<Duration>) -> Result<Database, Error> {
    Database::open(files::real(), &resolve_file(argument)?, timeout)
}

/// Returns the names of all buckets.
pub fn buckets(database: &Database) -> Result<Vec<String>, Error> {
    let names = database.tx.buckets().map(|name| Ok(cli::text(name?)));
    names.collect()
}

/// Prints up to `limit` records of a bucket (0: all) in reverse key order, raw or decoded.
pub fn iterate(
    database: &Database,
    name: &str,
    limit: u64,
    decode: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let bucket = database
        .tx
        .bucket(name.as_bytes())?
        .ok_or_else(|| Error::Other(format!("got nil bucket for {name}")))?;
    let kind = Bucket::from_name(name.as_bytes()).filter(|_| decode);
    let mut cursor = bucket.cursor();
    let mut item = cursor.last()?;
    let mut shown = 0;
    while let Some((key, value)) = item {
        let value = value.unwrap_or_default();
        print_record(kind, key, value, out)?;
        shown += 1;
        if shown == limit {
            break;
        }
        item = cursor.prev()?;
    }
    Ok(())
}

/// Prints the key changes starting at `revision`.
pub fn scan(database: &Database, revision: i64, out: &mut dyn Write) -> Result<(), Error> {
    let Some(bucket) = database.tx.bucket(Bucket::Key.name().as_bytes())? else {
        return Ok(());
    };
    let mut cursor = bucket.cursor();
    let mut item = cursor.seek(Revision::new(revision.max(0), 0).plain_key().as_ref())?;
    while let Some((key, value)) = item {
        print_record(Some(Bucket::Key), key, value.unwrap_or_default(), out)?;
        item = cursor.next()?;
    }
    Ok(())
}

fn print_record(
    bucket: Option<Bucket>,
    key: &[u8],
    value: &[u8],
    out: &mut dyn Write,
) -> Result<(), Error> {
    let decoded = bucket.and_then(|bucket| decode(bucket, key, value));
    let text = decoded
        .unwrap_or_else(|| format!("key={}, value={}", quote_bytes(key), quote_bytes(value)));
    writeln!(out, "{text}")?;
    Ok(())
}

/// Decodes a record for display. Returns `None` if it does not have the bucket's format.
fn decode(bucket: Bucket, key: &[u8], value: &[u8]) -> Option<String> {
    match bucket {
        Bucket::Key => {
            let (revision, deleted) = Revision::parse(key).ok()?;
            let kv = KeyValue::decode(value).ok()?;
            Some(format!(
                "rev={{Revision:{{Main:{} Sub:{}}} tombstone:{deleted}}}, value=[key {} | val {} | created {} | mod {} | ver {}]",
                revision.main,
                revision.sub,
                quote_bytes(&kv.key),
                quote_bytes(&kv.value),
                kv.create_revision,
                kv.mod_revision,
                kv.version
            ))
        }
        Bucket::Lease => {
            let lease = Lease::decode(value).ok()?;
            Some(format!(
                "lease ID={:016x}, TTL={}s, remaining TTL={}s",
                lease.id, lease.ttl, lease.remaining_ttl
            ))
        }
        Bucket::Auth if key == b"authRevision" => {
            Some(format!("key=\"authRevision\", value={}", number(value)?))
        }
        Bucket::Auth => Some(format!("key={}, value={value:?}", quote_bytes(key))),
        Bucket::AuthRoles => {
            let role = Role::decode(value).ok()?;
            let permissions = role.key_permission.iter().map(|permission| {
                let kind = ["READ", "WRITE", "READWRITE"].get(permission.perm_type as usize);
                let end = if permission.range_end.is_empty() {
                    String::new()
                } else {
                    format!(" range_end:{}", quote_bytes(&permission.range_end))
                };
                format!(
                    "permType:{} key:{}{end}",
                    kind.unwrap_or(&"?"),
                    quote_bytes(&permission.key)
                )
            });
            let permissions: Vec<String> = permissions.collect();
            Some(format!(
                "role={}, keyPermission=[{}]",
                quote_bytes(&role.name),
                permissions.join(" ")
            ))
        }
        Bucket::AuthUsers => {
            let user = User::decode(value).ok()?;
            let roles: Vec<String> = user.roles.iter().map(|role| quote(role)).collect();
            let no_password = user.options.is_some_and(|options| options.no_password);
            let option = if no_password { "no_password:true" } else { "" };
            Some(format!(
                "user={}, roles=[{}], option={option}",
                quote_bytes(&user.name),
                roles.join(" ")
            ))
        }
        Bucket::Meta => {
            let value = match key {
                b"consistent_index" | b"term" => number(value)?.to_string(),
                b"scheduledCompactRev" | b"finishedCompactRev" => {
                    let (revision, _) = Revision::parse(value).ok()?;
                    format!("{{{} {}}}", revision.main, revision.sub)
                }
                _ => quote_bytes(value),
            };
            Some(format!("key={}, value={value}", quote_bytes(key)))
        }
        _ => None,
    }
}

fn number(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}
