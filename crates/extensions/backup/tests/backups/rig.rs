//! A member's store with a writer, and a model of what it contained at each revision.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use backend::{Bucket, Position, SnapshotImage, View};
use backup::read::{Leases, Moment, Reader};
use backup::store::{Memory, Store};
use backup::write::{
    Ancestry, Clocks, Ids, Journal, Lineage, Outcome, Round, Settings, Writer, WriterParts,
};
use backup::{Error, History, Identities, Target, Time};
use disk::{Fs as _, OpenOptions, RealFs};
use primitives::Rng;
use tempfile::TempDir;

/// The buckets that a restore must reproduce byte for byte.
pub type Content = BTreeMap<(Bucket, Vec<u8>), Vec<u8>>;

pub const SECOND: u64 = 1_000_000;
pub const QUOTA: u64 = 1 << 30;

pub struct Rig {
    kv: mvcc::Writer,
    db: backend::Writer,
    pub source: Arc<mvcc::Store>,
    pub journal: Arc<Journal>,
    pub writer: Writer,
    pub store: Arc<dyn Store>,
    pub settings: Settings,
    pub lineage: Lineage,
    /// The true time in microseconds. Each entry advances it.
    pub clock: Arc<AtomicU64>,
    /// How far the wall clock is ahead, in microseconds.
    skew: Arc<AtomicI64>,
    /// Whether entries are applied without a recent linearizable read.
    pub is_lagging: bool,
    pub suspects: Vec<u64>,
    index: u64,
    starts: u8,
    /// The time and the content after each entry, with its revision.
    pub moments: Vec<(i64, Time, Content)>,
    _dir: TempDir,
}

pub fn settings() -> Settings {
    Settings {
        piece_bytes: 300,
        min_bytes_between_fulls: 4000,
        ..Settings::new(
            Duration::from_secs(1),
            Duration::ZERO,
            Duration::from_hours(1),
        )
    }
}

fn content(view: &View) -> Content {
    let mut all = Content::new();
    for bucket in [Bucket::Key, Bucket::Lease, Bucket::AuthUsers] {
        let visit = &mut |key: &[u8], value: &[u8]| {
            all.insert((bucket, key.to_vec()), value.to_vec());
            ControlFlow::Continue(())
        };
        view.for_each(bucket, b"", None, visit).unwrap();
    }
    all
}

fn journal(store: &mvcc::Store, clock: &Arc<AtomicU64>, skew: &Arc<AtomicI64>) -> Arc<Journal> {
    let time = Arc::clone(clock);
    let uptime = Arc::clone(clock);
    let ahead = Arc::clone(skew);
    let wall = move || {
        let time = time.load(Ordering::SeqCst);
        Duration::from_micros(time.saturating_add_signed(ahead.load(Ordering::SeqCst)))
    };
    let monotonic = move || Duration::from_micros(uptime.load(Ordering::SeqCst));
    let clocks = Clocks::new(Box::new(wall), Box::new(monotonic));
    Arc::new(Journal::new(clocks, Arc::clone(store.pins()), || ()))
}

fn writer(
    source: &Arc<mvcc::Store>,
    journal: &Arc<Journal>,
    store: &Arc<dyn Store>,
    settings: &Settings,
    clock: &Arc<AtomicU64>,
    seed: &[u8],
) -> Writer {
    let clock = Arc::clone(clock);
    let parts = WriterParts {
        settings: settings.clone(),
        store: Arc::clone(store),
        source: Arc::clone(source),
        journal: Arc::clone(journal),
        cluster: 1,
        member: 2,
        uptime: Box::new(move || Duration::from_micros(clock.load(Ordering::SeqCst))),
        cancel: Arc::new(|| false),
    };
    Writer::new(parts, Ids::new(seed))
}

impl Rig {
    /// Creates a member. All rigs claim the same history; `name` makes their uploads differ.
    pub fn new(name: &str, store: Arc<dyn Store>, mut settings: Settings) -> Self {
        settings.allows_plaintext = true;
        let dir = tempfile::tempdir().unwrap();
        let mut config = backend::Config::new(dir.path().join("db"));
        config.bbolt.no_sync = true;
        let (backend, mut db) = backend::open(Arc::new(RealFs), config).unwrap();
        let opened = mvcc::open(backend, mvcc::Config::default()).unwrap();
        let clock = Arc::new(AtomicU64::new(1_700_000_000 * SECOND));
        let skew = Arc::new(AtomicI64::new(0));
        let journal = journal(&opened.store, &clock, &skew);
        journal.restart(&opened.store);
        db.set_tap(Arc::clone(&journal) as _);
        let mut rig = Self {
            writer: writer(
                &opened.store,
                &journal,
                &store,
                &settings,
                &clock,
                name.as_bytes(),
            ),
            kv: opened.writer,
            db,
            source: opened.store,
            journal,
            store,
            settings,
            lineage: Lineage::new(&mut Ids::new(b"history"), None, 0),
            clock,
            skew,
            is_lagging: false,
            suspects: Vec::new(),
            index: 0,
            starts: 0,
            moments: Vec::new(),
            _dir: dir,
        };
        rig.end_entry();
        rig
    }

    pub fn on(memory: &Memory, name: &str) -> Self {
        Self::new(name, Arc::new(memory.client()), settings())
    }

    /// Returns a member with a retention of 100 s, after 120 s with a backup every 10 s and a full
    /// copy every 30 s.
    pub fn aged(store: Arc<dyn Store>) -> Self {
        let second = Duration::from_secs(1);
        let mut rig = Self::new("a", store, Settings::new(second, 100 * second, 30 * second));
        for _ in 0..12 {
            rig.tick(10 * SECOND);
            rig.put("k", "v", 0);
            rig.save();
        }
        rig
    }

    /// Returns the oldest restorable revision.
    pub fn oldest(&self) -> i64 {
        self.history().line().spans()[0].first.revision
    }

    /// Forgets everything that a process keeps in memory.
    pub fn restart(&mut self) {
        self.tick(SECOND);
        self.starts += 1;
        self.journal = journal(&self.source, &self.clock, &self.skew);
        self.journal.restart(&self.source);
        self.db.set_tap(Arc::clone(&self.journal) as _);
        self.writer = writer(
            &self.source,
            &self.journal,
            &self.store,
            &self.settings,
            &self.clock,
            &[self.starts],
        );
    }

    /// Applies the limits on pinned views, as the member's timers do.
    pub fn limit_views(&self, now: Duration, in_use: u64) {
        let space = mvcc::Space {
            now,
            in_use,
            quota: Some(QUOTA),
            ..mvcc::Space::default()
        };
        self.kv.maintenance().release_views(|| space);
        self.journal.expire_holds(space, self.settings.hold);
    }

    pub fn tick(&self, micros: u64) -> Time {
        Time::from_micros((self.clock.fetch_add(micros, Ordering::SeqCst) + micros) as i64)
    }

    /// Sets how many seconds the wall clock is ahead.
    pub fn set_skew(&self, seconds: i64) {
        self.skew.store(seconds * SECOND as i64, Ordering::SeqCst);
    }

    pub fn revision(&self) -> i64 {
        self.source.current_revision()
    }

    fn end_entry(&mut self) {
        let time = self.tick(10);
        if !self.is_lagging {
            self.journal.confirm_current(Duration::from_secs(3));
        }
        self.index += 1;
        self.db.end_entry(Position {
            index: self.index,
            term: 1,
        });
        self.source
            .wait_compaction(self.source.compact_revision())
            .unwrap();
        self.moments
            .push((self.revision(), time, content(&self.source.database())));
        self.tick(10);
    }

    pub fn put(&mut self, key: &str, value: &str, lease: i64) {
        let mut txn = self.kv.begin(&mut self.db);
        txn.put(key, value, lease);
        drop(txn.finish());
        self.end_entry();
    }

    pub fn grant(&mut self, id: i64) {
        self.db.put(
            Bucket::Lease,
            id.to_be_bytes(),
            format!("lease {id}").into(),
        );
        self.end_entry();
    }

    /// Deletes a lease together with its key.
    pub fn revoke(&mut self, id: i64, key: &str) {
        let mut txn = self.kv.begin(&mut self.db);
        txn.delete_range(key.as_bytes(), b"");
        drop(txn.finish());
        self.db.delete(Bucket::Lease, id.to_be_bytes());
        self.end_entry();
    }

    pub fn compact(&mut self, revision: i64) {
        if self.kv.compact(&mut self.db, revision).is_ok() {
            self.end_entry();
        }
    }

    /// Applies one random entry.
    pub fn churn(&mut self, rng: &mut Rng) {
        let key = format!("key/{}", rng.below(12_usize));
        let id = rng.between(1, 4);
        match rng.below(12_usize) {
            0 => self.grant(id),
            1 => self.revoke(id, &key),
            2 => self.compact(self.revision() - rng.between(0, 6)),
            3 => {
                self.db
                    .put(Bucket::AuthUsers, format!("user{id}"), rng.bytes(8).into());
                self.end_entry();
            }
            4 => {
                let mut txn = self.kv.begin(&mut self.db);
                txn.delete_range(key.as_bytes(), b"key/5");
                drop(txn.finish());
                self.end_entry();
            }
            _ => self.put(&key, &"v".repeat(rng.below(200_usize)), 0),
        }
    }

    pub fn begin(&mut self, wants_full: bool) -> Result<Outcome, Error> {
        self.tick(10);
        self.writer.begin(&Round {
            lineage: self.lineage,
            is_current: true,
            is_forced: false,
            wants_full,
            suspects: self.suspects.clone(),
            ancestry: Ancestry::default(),
        })
    }

    /// Runs a round and all its steps.
    pub fn back_up(&mut self, wants_full: bool) -> Result<Outcome, Error> {
        let mut outcome = Outcome::Working;
        if self.writer.can_begin() {
            outcome = self.begin(wants_full)?;
        }
        while self.writer.is_busy() {
            outcome = Some(self.writer.step()?)
                .filter(|step| *step != Outcome::Working)
                .unwrap_or(outcome);
        }
        if self.writer.needs_round() {
            return self.back_up(false);
        }
        Ok(outcome)
    }

    pub fn save(&mut self) {
        assert_eq!(self.back_up(false).unwrap(), Outcome::Saved);
    }

    pub fn history(&self) -> History {
        History::list(self.store.as_ref(), self.lineage.history).unwrap()
    }

    pub fn reader(&self) -> Reader {
        Reader {
            store: Arc::clone(&self.store),
            identities: Identities::default(),
        }
    }

    /// Returns the content at the last moment at which `revision` was current.
    pub fn last_at(&self, revision: i64) -> &Content {
        &self
            .moments
            .iter()
            .rfind(|(at, ..)| *at == revision)
            .unwrap()
            .2
    }

    pub fn latest(&self) -> &Content {
        &self.moments.last().unwrap().2
    }

    pub fn restore(&self, target: Target) -> Result<(Moment, Content), Error> {
        restore(&self.reader(), &self.history(), target, Leases::Keep)
    }
}

/// Restores a moment, checks the pages of the file, and returns its content.
pub fn restore(
    reader: &Reader,
    history: &History,
    target: Target,
    leases: Leases,
) -> Result<(Moment, Content), Error> {
    let line = history.line();
    let moment = reader.open(&line.plan(target)?, &|_| Ok(()))?;
    reader.reject_fork(history, &line, &moment)?;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let file = RealFs.open(&path, OpenOptions::create()).unwrap();
    reader.restore(&moment, leases, &file, &|_| Ok(()))?;
    let options = bbolt::Options {
        read_only: true,
        ..bbolt::Options::default()
    };
    let db = bbolt::Db::open(Arc::new(RealFs), &path, options).unwrap();
    assert_eq!(format!("{:?}", db.read().unwrap().check_strictly()), "[]");
    let view = SnapshotImage::open(Arc::new(RealFs), &path)
        .unwrap()
        .view()
        .unwrap();
    Ok((moment, content(&view)))
}

/// Returns the keys of one bucket.
pub fn keys_of(content: &Content, wanted: Bucket) -> Vec<Vec<u8>> {
    content
        .keys()
        .filter(|(bucket, _)| *bucket == wanted)
        .map(|(_, key)| key.clone())
        .collect()
}
