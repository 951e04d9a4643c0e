//! `etcdctl make-mirror`.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, WatchCreateRequest};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use cli::{Command, Failure, Flag};
use client::{Client, Config, Error, Tls};

use super::arguments::exactly;
use super::mirror_writer::Writer;
use crate::range::open_range;
use crate::{Ctl, connect, online, prompt};

const PREFIX: Flag<Vec<u8>> = Flag::bytes("prefix", "", "mirror keys with this beginning only");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "mirror the changes from this revision on; 0 means what is there now, too",
);
const MAX_TXN_OPS: Flag<u64> = Flag::uint(
    "max-txn-ops",
    128,
    "how many changes the destination takes at once",
);
const DEST_PREFIX: Flag<Vec<u8>> =
    Flag::bytes("dest-prefix", "", "what keys begin with at the destination");
const NO_DEST_PREFIX: Flag<bool> =
    Flag::switch("no-dest-prefix", "leave the prefix out at the destination");
const DEST_CERT: Flag<String> = Flag::text(
    "dest-cert",
    "",
    "file with the certificate for the destination",
);
const DEST_KEY: Flag<String> = Flag::text("dest-key", "", "file with the key of --dest-cert");
const DEST_CACERT: Flag<String> = Flag::text(
    "dest-cacert",
    "",
    "file with the authorities that may have signed the destination's certificates",
);
const DEST_INSECURE_TRANSPORT: Flag<bool> = Flag::boolean(
    "dest-insecure-transport",
    true,
    "connect to the destination without TLS unless other flags ask for it",
);
const DEST_USER: Flag<String> = Flag::text(
    "dest-user",
    "",
    "name[:password] at the destination; asks for a password that is missing",
);
const DEST_PASSWORD: Flag<String> = Flag::text(
    "dest-password",
    "",
    "password at the destination; --dest-user is the name alone then",
);

/// Keys that are read at once.
const PAGE: i64 = 1000;
const REPORT: Duration = Duration::from_secs(30);

pub(super) fn command() -> Command {
    Command::new(
        "make-mirror [options] <destination>",
        "Makes a mirror at the destination etcd cluster",
    )
    .flag(&PREFIX)
    .flag(&REV)
    .flag(&MAX_TXN_OPS)
    .flag(&DEST_PREFIX)
    .flag(&NO_DEST_PREFIX)
    .flag(&DEST_CERT)
    .flag(&DEST_KEY)
    .flag(&DEST_CACERT)
    .flag(&DEST_INSECURE_TRANSPORT)
    .flag(&DEST_USER)
    .flag(&DEST_PASSWORD)
    .run(online(make_mirror))
}

async fn make_mirror(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [destination] = exactly(ctl, "make-mirror takes one destination argument")?;
    let user = user(ctl)?;
    let source = ctl.config().await?;
    let to = connect::client(config(ctl, &source, destination, user)).await?;
    let from = ctl.client().await?;
    let (prefix, mut wanted) = (ctl.flag(&PREFIX), ctl.flag(&DEST_PREFIX));
    if !wanted.is_empty() && ctl.flag(&NO_DEST_PREFIX) {
        return Err(Failure::arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    if wanted.is_empty() && !ctl.flag(&NO_DEST_PREFIX) {
        // etcd strips the prefix when `--rev` is given, and so overwrites unrelated keys.
        wanted.clone_from(&prefix);
    }
    let begins_at = ctl.flag(&REV).max(1) - 1;
    let mut mirror = Mirror {
        from: from.with_leader().idempotent(),
        to: Writer::new(&to),
        prefix,
        wanted,
        most: usize::try_from(ctl.flag(&MAX_TXN_OPS))
            .unwrap_or(usize::MAX)
            .max(1),
        total: Arc::default(),
    };
    let (total, mut out) = (Arc::clone(&mirror.total), ctl.call.out.clone());
    let report = async {
        loop {
            tokio::time::sleep(REPORT).await;
            writeln!(out, "{}", total.load(Ordering::Relaxed))?;
            out.flush()?;
        }
    };
    tokio::select! {
        ended = mirror.run(begins_at) => ended.map_err(Failure::error),
        ended = report => ended,
    }
}

/// Name and password for the destination; asks for the password that is missing.
fn user(ctl: &mut Ctl<'_>) -> Result<(String, String), Failure> {
    let (user, password) = (ctl.flag(&DEST_USER), ctl.flag(&DEST_PASSWORD));
    if user.is_empty() || !password.is_empty() {
        return Ok((user, password));
    }
    if let Some((name, password)) = user.split_once(':') {
        return Ok((name.to_owned(), password.to_owned()));
    }
    let password = prompt::password(ctl.call, "Destination Password: ")?;
    Ok((user, password))
}

fn config(
    ctl: &Ctl<'_>,
    source: &Config,
    destination: String,
    (user, password): (String, String),
) -> Config {
    let tls = Tls {
        cert_file: ctl.flag(&DEST_CERT),
        key_file: ctl.flag(&DEST_KEY),
        ca_file: ctl.flag(&DEST_CACERT),
        ..Tls::default()
    };
    let is_wanted = tls != Tls::default() || !ctl.flag(&DEST_INSECURE_TRANSPORT);
    let mut config = source.clone();
    config.endpoints = vec![destination];
    config.tls = is_wanted.then_some(tls);
    (config.user, config.password) = (user, password);
    config.token = String::new();
    config
}

/// Two clusters, and how keys of the one are called in the other.
struct Mirror {
    from: Client,
    to: Writer,
    prefix: Vec<u8>,
    wanted: Vec<u8>,
    /// Changes in one transaction.
    most: usize,
    /// Keys mirrored so far.
    total: Arc<AtomicU64>,
}

impl Mirror {
    /// Goes on until something fails.
    async fn run(&mut self, mut revision: i64) -> Result<(), Error> {
        if revision == 0 {
            revision = self.copy().await?;
        }
        let (key, range_end) = open_range(self.prefix.clone(), true);
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision.saturating_add(1),
            ..Default::default()
        };
        let mut watch = self.from.watch(request).await?;
        while let Some(response) = watch.next().await? {
            // What happened at once at the source happens at once at the destination.
            let revision_of = |event: &Event| event.kv.as_ref().map(api::RawKv::mod_revision);
            for same in response
                .events
                .chunk_by(|a, b| revision_of(a) == revision_of(b))
            {
                for changes in same.chunks(self.most) {
                    self.repeat(changes).await?;
                }
            }
        }
        Ok(())
    }

    /// Copies what there is; returns the revision it is of.
    async fn copy(&mut self) -> Result<i64, Error> {
        let (mut key, range_end) = open_range(self.prefix.clone(), true);
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key: key.into(),
                range_end: range_end.clone().into(),
                limit: PAGE,
                revision,
                ..Default::default()
            };
            let page = self.from.range(request).await?;
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
            }
            for kv in &page.kvs {
                let put = Request::RequestPut(self.put(kv));
                self.to.write(vec![put]).await?;
                self.total.fetch_add(1, Ordering::Relaxed);
            }
            let Some(last) = page.kvs.last().filter(|_| page.more) else {
                return Ok(revision);
            };
            // The smallest key behind it.
            key = last.key().to_vec();
            key.push(0);
        }
    }

    async fn repeat(&mut self, changes: &[Event]) -> Result<(), Error> {
        let operation = |event: &Event| {
            let kv = event.kv.clone().unwrap_or_default();
            match event.r#type() {
                EventType::Put => Request::RequestPut(self.put(&kv)),
                EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: self.renamed(kv.key_slice()),
                    ..Default::default()
                }),
            }
        };
        let operations = changes.iter().map(operation).collect();
        self.to.write(operations).await?;
        self.total
            .fetch_add(changes.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn put(&self, kv: &api::RawKv) -> PutRequest {
        PutRequest {
            key: self.renamed(kv.key_slice()),
            value: kv.value(),
            ..Default::default()
        }
    }

    fn renamed(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.wanted, rest].concat().into()
    }
}
