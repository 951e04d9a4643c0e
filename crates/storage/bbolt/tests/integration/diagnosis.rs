//! Diagnosis of a file: the listing of its pages, and the message for each specific corruption.

use std::sync::Arc;

use bbolt::{Db, Options, PageKind, RawItem, RawPage};
use disk::{Fs as _, OpenOptions, RealFs};

use crate::support::{open, small_pages};

const PAGE_SIZE: usize = 1024;
/// Offsets in a page.
const FLAGS: usize = 8;
const COUNT: usize = 10;
const OVERFLOW: usize = 12;
const BODY: usize = 16;

/// A valid file with a persisted freelist, the inline bucket `a`, and the bucket `b`, whose root is
/// a branch.
struct Sample {
    dir: tempfile::TempDir,
    file: Arc<dyn disk::File>,
}

impl Sample {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        let options = Options {
            no_freelist_sync: false,
            ..small_pages()
        };
        let db = open(&path, options);
        let mut tx = db.write().unwrap();
        tx.create_bucket(b"a").unwrap().put(b"k", b"v").unwrap();
        let mut bucket = tx.create_bucket(b"b").unwrap();
        for key in 0..40 {
            bucket.put(&[key], &[1; 100]).unwrap();
        }
        tx.commit().unwrap();
        db.close().unwrap();
        let file = RealFs.open(&path, OpenOptions::write()).unwrap();
        Self { dir, file }
    }

    fn page(&self, id: u64) -> RawPage {
        RawPage::read(self.file.as_ref(), id, PAGE_SIZE as u32).unwrap()
    }

    fn meta(&self) -> bbolt::MetaFields {
        let both = [0, 1].map(|id| self.page(id).meta().unwrap());
        both.into_iter().max_by_key(|it| it.txid).unwrap()
    }

    fn branch(&self) -> u64 {
        match self.page(self.meta().root).item(1).unwrap() {
            RawItem::Bucket { root, .. } => root,
            other => panic!("{other:?}"),
        }
    }

    fn write(&self, page: u64, offset: usize, bytes: &[u8]) {
        let at = page * PAGE_SIZE as u64 + offset as u64;
        self.file.write_all_at(bytes, at).unwrap();
    }

    fn open(&self, read_only: bool) -> Result<Db, bbolt::Error> {
        let options = Options {
            read_only,
            ..small_pages()
        };
        Db::open(Arc::new(RealFs), &self.dir.path().join("db"), options)
    }

    #[track_caller]
    fn assert_reported(&self, message: &str) {
        let findings = self.open(true).unwrap().read().unwrap().check();
        let is_reported = findings.iter().any(|it| it.to_string().contains(message));
        assert!(is_reported, "{message}: {findings:?}");
    }

    #[track_caller]
    fn assert_not_writable(&self, message: &str) {
        let error = self.open(false).unwrap_err().to_string();
        assert!(error.contains(message), "{message}: {error}");
    }
}

#[test]
fn listing_gives_every_page_its_kind() {
    let sample = Sample::new();
    let meta = sample.meta();
    let branch = sample.branch();
    let expected = (0..meta.high_water).map(|id| match id {
        0 | 1 => PageKind::Meta,
        2 | 3 => PageKind::Free,
        _ if id == branch => PageKind::Branch,
        _ if id == meta.freelist => PageKind::Freelist,
        _ => PageKind::Leaf,
    });
    let pages = sample.open(true).unwrap().read().unwrap().pages().unwrap();
    assert!(pages.iter().map(|it| it.kind).eq(expected), "{pages:?}");
}

#[test]
fn check_reports_a_corrupt_freelist() {
    let ids = |first: u64, second: u64| [first, second].map(u64::to_le_bytes).concat();
    let cases = [
        (FLAGS, vec![2, 0], "not a freelist"),
        (COUNT, vec![200, 0], "freelist longer than its pages"),
        (OVERFLOW, vec![0, 0, 1, 0], "out of bounds"),
        (BODY, ids(1, 3), "page 1: out of bounds: in the freelist"),
        (BODY, ids(2, 999), "page 999: out of bounds: in the"),
        (BODY, ids(3, 3), "page 3: already freed"),
        (BODY, ids(3, 3), "page 2: unreachable unfreed"),
    ];
    for (offset, bytes, message) in cases {
        let sample = Sample::new();
        let freelist = sample.meta().freelist;
        assert!(sample.page(freelist).free_pages().eq([2, 3]));
        sample.write(freelist, offset, &bytes);
        sample.assert_reported(message);
    }
}

#[test]
fn file_whose_freelist_page_has_another_type_is_not_written() {
    let sample = Sample::new();
    sample.write(sample.meta().freelist, FLAGS, &[2, 0]);
    sample.assert_not_writable("not a freelist");
}

#[test]
fn meta_page_with_a_valid_checksum_may_not_point_outside_the_file() {
    for is_root in [true, false] {
        for is_too_high in [true, false] {
            let sample = Sample::new();
            let mut fields = sample.meta();
            let id = if is_too_high { fields.high_water } else { 1 };
            let (field, message) = if is_root {
                (&mut fields.root, "root bucket out of bounds")
            } else {
                (&mut fields.freelist, "freelist out of bounds")
            };
            *field = id;
            let mut page = sample.page(0);
            page.set_meta(&fields);
            for id in [0, 1] {
                page.write(sample.file.as_ref(), id).unwrap();
            }
            sample.assert_not_writable(message);
        }
    }
}

#[test]
fn branch_without_children_is_an_error_for_every_reader() {
    let sample = Sample::new();
    sample.write(sample.branch(), COUNT, &[0, 0]);
    sample.assert_reported("empty page");
    sample.assert_not_writable("branch without children");
    let db = sample.open(true).unwrap();
    let tx = db.read().unwrap();
    let bucket = tx.bucket(b"b").unwrap().unwrap();
    assert!(bucket.get(&[1]).is_err());
    assert!(bucket.cursor().first().is_err() && bucket.cursor().seek(&[1]).is_err());
}

#[test]
fn branch_that_is_its_own_child_is_an_error_for_every_reader() {
    let sample = Sample::new();
    let branch = sample.branch();
    sample.write(branch, BODY + 8, &branch.to_le_bytes());
    sample.assert_reported("multiple references");
    assert!(sample.open(false).is_err());
    let db = sample.open(true).unwrap();
    let tx = db.read().unwrap();
    let bucket = tx.bucket(b"b").unwrap().unwrap();
    assert!(bucket.get(&[0]).is_err() && bucket.cursor().first().is_err());
    assert!(bucket.stats().is_err());
}

#[test]
fn inline_bucket_must_be_a_leaf_without_buckets() {
    // The root page has two elements, then the name `a`, that bucket's header and its page.
    const INLINE: usize = BODY + 2 * 16 + 1 + 16;
    for (offset, message) in [
        (FLAGS, "inline bucket is not a leaf"),
        (BODY, "bucket inside of an inline bucket"),
    ] {
        let sample = Sample::new();
        sample.write(sample.meta().root, INLINE + offset, &[1]);
        sample.assert_reported(message);
        sample.assert_not_writable(message);
    }
}

#[test]
fn overflow_may_not_reach_the_high_water_mark() {
    let sample = Sample::new();
    let meta = sample.meta();
    let overflow = (meta.high_water - meta.freelist) as u32;
    sample.write(meta.freelist, OVERFLOW, &overflow.to_le_bytes());
    sample.assert_reported("overflow out of bounds");
    sample.assert_not_writable("overflow out of bounds");
}

#[test]
fn a_value_is_not_mistaken_for_a_bucket() {
    let sample = Sample::new();
    let db = sample.open(true).unwrap();
    let tx = db.read().unwrap();
    let bucket = tx.bucket(b"b").unwrap().unwrap();
    assert!(bucket.get(&[1]).unwrap().is_some() && bucket.bucket(&[1]).unwrap().is_none());
}
