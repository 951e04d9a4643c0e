//! `etcdctl make-mirror`.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchResponse,
};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;
use cli::{Command, Failure, Flag};
use client::{Client, Config, Tls, Watch, backlog};

use super::arguments::exactly;
use super::mirror_writer::Writer;
use crate::range::open_range;
use crate::{Ctl, long_running, prompt};

const PREFIX: Flag<Vec<u8>> = Flag::bytes("prefix", "", "mirror only keys with this prefix");
const REV: Flag<i64> = Flag::int(
    "rev",
    0,
    "first revision to mirror; 0 copies the current keys and then mirrors changes",
);
const MAX_TXN_OPS: Flag<u64> = Flag::uint(
    "max-txn-ops",
    128,
    "maximum number of operations per transaction at the destination",
);
const DEST_PREFIX: Flag<Vec<u8>> = Flag::bytes(
    "dest-prefix",
    "",
    "prefix that replaces --prefix at the destination",
);
const NO_DEST_PREFIX: Flag<bool> = Flag::switch(
    "no-dest-prefix",
    "strip --prefix from keys at the destination",
);
const DEST_CERT: Flag<String> = Flag::text(
    "dest-cert",
    "",
    "TLS client certificate file for the destination",
);
const DEST_KEY: Flag<String> = Flag::text("dest-key", "", "TLS private key file for --dest-cert");
const DEST_CACERT: Flag<String> = Flag::text(
    "dest-cacert",
    "",
    "CA bundle file for verifying the destination's server certificates",
);
const DEST_INSECURE_TRANSPORT: Flag<bool> = Flag::boolean(
    "dest-insecure-transport",
    true,
    "connect to the destination without TLS unless its URL or a TLS flag requires it",
);
const DEST_USER: Flag<String> = Flag::text(
    "dest-user",
    "",
    "username[:password] for the destination; prompts if no password is given",
);
const DEST_PASSWORD: Flag<String> = Flag::text(
    "dest-password",
    "",
    "password for the destination; --dest-user must then be the username only",
);

/// Keys per range request during the initial copy.
const PAGE_KEYS: i64 = 1000;
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

pub(super) fn command() -> Command {
    Command::new(
        "make-mirror [options] <destination>",
        "Copies keys to another cluster and keeps forwarding their changes",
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
    .run(long_running(make_mirror))
}

async fn make_mirror(ctl: &mut Ctl<'_>) -> Result<(), Failure> {
    let [destination] = exactly(ctl, "make-mirror takes one destination argument")?;
    let (user, password) = prompt::login(
        ctl.call,
        &DEST_USER,
        &DEST_PASSWORD,
        "Destination Password: ",
    )?;
    let source = ctl.config().await?;
    let to = Writer::connect(config(ctl, &source, destination, user, password)).await?;
    let from = ctl.client().await?;
    let prefix = ctl.flag(&PREFIX);
    let mut dest_prefix = ctl.flag(&DEST_PREFIX);
    if !dest_prefix.is_empty() && ctl.flag(&NO_DEST_PREFIX) {
        return Err(Failure::arguments(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one",
        ));
    }
    if dest_prefix.is_empty() && !ctl.flag(&NO_DEST_PREFIX) {
        // etcd strips the prefix when `--rev` is given, and so overwrites unrelated keys.
        dest_prefix.clone_from(&prefix);
    }
    let base_revision = ctl.flag(&REV).max(1) - 1;
    let mut mirror = Mirror {
        source: from.with_leader().idempotent(),
        destination: to,
        prefix,
        dest_prefix,
        max_txn_ops: usize::try_from(ctl.flag(&MAX_TXN_OPS))
            .unwrap_or(usize::MAX)
            .max(1),
        total: Arc::default(),
    };
    let total = Arc::clone(&mirror.total);
    let mut out = ctl.call.out.clone();
    let report = async {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            writeln!(out, "{}", total.load(Ordering::Relaxed))?;
        }
    };
    tokio::select! {
        result = mirror.run(base_revision) => result,
        result = report => result,
    }
}

fn config(
    ctl: &Ctl<'_>,
    source: &Config,
    destination: String,
    user: String,
    password: String,
) -> Config {
    let tls = Tls {
        cert_file: ctl.flag(&DEST_CERT),
        key_file: ctl.flag(&DEST_KEY),
        ca_file: ctl.flag(&DEST_CACERT),
        ..Tls::default()
    };
    let use_tls = tls != Tls::default() || !ctl.flag(&DEST_INSECURE_TRANSPORT);
    let mut config = source.clone();
    config.endpoints = vec![destination];
    config.tls = use_tls.then_some(tls);
    config.user = user;
    config.password = password;
    config.token = String::new();
    config
}

/// The source and destination clusters, and the prefix mapping between them.
struct Mirror {
    source: Client,
    destination: Writer,
    prefix: Vec<u8>,
    dest_prefix: Vec<u8>,
    /// Maximum number of changes per destination transaction.
    max_txn_ops: usize,
    /// Keys mirrored so far.
    total: Arc<AtomicU64>,
}

impl Mirror {
    /// Mirrors until an error occurs. If `revision` is 0, it first copies the existing keys.
    async fn run(&mut self, revision: i64) -> Result<(), Failure> {
        let mut watch = match revision {
            0 => Box::pin(self.copy()).await?,
            _ => self.watch_after(revision).await?,
        };
        while let Some(response) = self.next_changes(&mut watch).await? {
            // Changes of one source revision share a destination transaction, up to `max_txn_ops`.
            let revision_of = |event: &Event| event.kv.as_ref().map(api::RawKv::mod_revision);
            for revision_events in response
                .events
                .chunk_by(|a, b| revision_of(a) == revision_of(b))
            {
                for changes in revision_events.chunks(self.max_txn_ops) {
                    self.replay(changes).await?;
                }
            }
        }
        Ok(())
    }

    /// Waits for the source, and meanwhile repairs the destination.
    async fn next_changes(&mut self, watch: &mut Watch) -> Result<Option<WatchResponse>, Failure> {
        loop {
            tokio::select! {
                response = watch.next() => return response.map_err(Failure::error),
                () = self.destination.repair_is_due() => self.destination.repair().await?,
            }
        }
    }

    async fn watch_after(&self, revision: i64) -> Result<Watch, Failure> {
        let (key, range_end) = open_range(self.prefix.clone(), true);
        let request = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision.saturating_add(1),
            ..Default::default()
        };
        self.source.watch(request).await.map_err(Failure::error)
    }

    /// Copies the existing keys, and returns the watch of all later changes. Neither the reads nor
    /// the watch wait for the destination, because the source may be compacted at any time.
    async fn copy(&mut self) -> Result<Watch, Failure> {
        let (key, range_end) = open_range(self.prefix.clone(), true);
        let mut request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: PAGE_KEYS,
            ..Default::default()
        };
        let first = self.source.range(request.clone()).await;
        let first = first.map_err(Failure::error)?;
        request.revision = first.header.map_or(0, |header| header.revision);
        let watch = self.watch_after(request.revision).await?;
        let (read, unwritten) = backlog::channel(backlog::MAX_BYTES);
        let reading = read_pages(self.source.clone(), request, first, read);
        tokio::try_join!(reading, self.write_pages(unwritten))?;
        Ok(watch)
    }

    async fn write_pages(
        &mut self,
        mut pages: backlog::Receiver<RangeResponse>,
    ) -> Result<(), Failure> {
        while let Some(page) = pages.recv().await.map_err(Failure::error)? {
            for kv in &page.kvs {
                let put = Request::RequestPut(self.put(kv));
                self.destination.write(&[put]).await?;
                self.total.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    async fn replay(&mut self, changes: &[Event]) -> Result<(), Failure> {
        let operation = |event: &Event| {
            let kv = event.kv.clone().unwrap_or_default();
            match event.r#type() {
                EventType::Put => Request::RequestPut(self.put(&kv)),
                EventType::Delete => Request::RequestDeleteRange(DeleteRangeRequest {
                    key: self.dest_key(kv.key_slice()),
                    ..Default::default()
                }),
            }
        };
        let operations: Vec<_> = changes.iter().map(operation).collect();
        self.destination.write(&operations).await?;
        self.total
            .fetch_add(changes.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    fn put(&self, kv: &api::RawKv) -> PutRequest {
        PutRequest {
            key: self.dest_key(kv.key_slice()),
            // The writer may keep a change for minutes, and a slice would keep its whole response.
            value: Bytes::copy_from_slice(kv.value_slice()),
            ..Default::default()
        }
    }

    fn dest_key(&self, key: &[u8]) -> Bytes {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        [&self.dest_prefix, rest].concat().into()
    }
}

/// Adds `page` and the following pages of `request` to `pages`.
async fn read_pages(
    source: Client,
    mut request: RangeRequest,
    mut page: RangeResponse,
    pages: backlog::Sender<RangeResponse>,
) -> Result<(), Failure> {
    loop {
        let last = page.kvs.last().filter(|_| page.more);
        // Continue at the smallest key after it.
        let next = last.map(|last| [last.key_slice(), &[0]].concat());
        pages.send(page).await;
        let Some(next) = next else {
            return Ok(());
        };
        request.key = next.into();
        page = source
            .range(request.clone())
            .await
            .map_err(Failure::error)?;
    }
}
