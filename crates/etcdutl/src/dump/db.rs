//! `dump db`: prints the records of a database.

use std::io::Write;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::authpb::{Role, User};
use api::leasepb::Lease;
use api::mvccpb::KeyValue;
use backend::Bucket;
use bbolt::Order;
use data_dir::DataDir;
use go_compat::{push_quoted, quote, quote_bytes};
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
    let mut shown = 0;
    let mut line = Vec::new();
    bucket.scan(Order::Descending, |(key, value)| {
        format_record(&mut line, kind, key, value.unwrap_or_default())?;
        out.write_all(&line)?;
        shown += 1;
        Ok(if shown == limit {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        })
    })
}

/// Prints the key changes starting at `revision`.
pub fn scan(database: &Database, revision: i64, out: &mut dyn Write) -> Result<(), Error> {
    let Some(bucket) = database.tx.bucket(Bucket::Key.name().as_bytes())? else {
        return Ok(());
    };
    let mut cursor = bucket.cursor();
    let mut item = cursor.seek(Revision::new(revision.max(0), 0).plain_key().as_ref())?;
    let mut line = Vec::new();
    while let Some((key, value)) = item {
        format_record(&mut line, Some(Bucket::Key), key, value.unwrap_or_default())?;
        out.write_all(&line)?;
        item = cursor.next()?;
    }
    Ok(())
}

/// Replaces `line` by a record. It is decoded if it has the format of `bucket`.
fn format_record(
    line: &mut Vec<u8>,
    bucket: Option<Bucket>,
    key: &[u8],
    value: &[u8],
) -> Result<(), Error> {
    line.clear();
    if bucket == Some(Bucket::Key)
        && let Ok((revision, deleted)) = Revision::parse(key)
        && let Ok(kv) = KeyValue::decode(value)
    {
        let Revision { main, sub } = revision;
        write!(
            line,
            "rev={{Revision:{{Main:{main} Sub:{sub}}} tombstone:{deleted}}}, value=[key "
        )?;
        push_quoted(line, &kv.key);
        line.extend_from_slice(b" | val ");
        push_quoted(line, &kv.value);
        write!(
            line,
            " | created {} | mod {} | ver {}]",
            kv.create_revision, kv.mod_revision, kv.version
        )?;
    } else if let Some(text) = bucket.and_then(|bucket| decode(bucket, key, value)) {
        line.extend_from_slice(text.as_bytes());
    } else {
        line.extend_from_slice(b"key=");
        push_quoted(line, key);
        line.extend_from_slice(b", value=");
        push_quoted(line, value);
    }
    line.push(b'\n');
    Ok(())
}

/// Decodes a record of a small bucket. Returns `None` if it does not have the bucket's format.
fn decode(bucket: Bucket, key: &[u8], value: &[u8]) -> Option<String> {
    match bucket {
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
