//! The statistics and raw pages that `etcdutl bbolt` prints.

use std::path::Path;

use bbolt::{Options, PageKind, RawItem, RawPage, ReadTx};
use disk::{Fs as _, OpenOptions, RealFs};
use primitives::Rng;

use crate::support::open;
use crate::{go, no_sync_options, tool, write};

const PAGE_SIZE: u32 = 1024;

/// Calls `check` for a random file with nested buckets, overflow pages and a freelist.
fn with_file(check: impl Fn(&Path, &ReadTx)) {
    if tool().is_none() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("db");
    let flags = ["-no-sync", "-freelist-sync", "-page-size=1024"];
    go(&flags, "write", &file, &[1, 3000]);
    let options = Options {
        no_freelist_sync: false,
        ..no_sync_options()
    };
    // Our commit reclaims the pages that Go leaks; see `check_after_go`.
    write(&file, &options, &mut Rng::new(1), 10);
    let read_only = Options {
        read_only: true,
        ..options
    };
    check(&file, &open(&file, read_only).read().unwrap());
}

#[test]
fn statistics_equal_those_of_go() {
    with_file(|file, tx| {
        let ours = tx.buckets().map(|name| {
            let it = tx.bucket(name.unwrap()).unwrap().unwrap().stats().unwrap();
            let fields = [
                it.branches,
                it.branch_overflow,
                it.leaves,
                it.leaf_overflow,
                it.keys,
                it.depth,
                it.branch_allocated,
                it.branch_used,
                it.leaf_allocated,
                it.leaf_used,
                it.buckets,
                it.inline_buckets,
                it.inline_used,
            ];
            format!("{{{}}}", fields.map(|field| field.to_string()).join(" "))
        });
        let theirs = go(&[], "stats", file, &[]);
        assert_eq!(ours.collect::<Vec<_>>(), theirs.lines().collect::<Vec<_>>());
    });
}

#[test]
fn raw_pages_agree_with_the_listing_and_refer_to_every_page_once() {
    with_file(|file, tx| {
        let file = RealFs.open(file, OpenOptions::read()).unwrap();
        let read = |id| RawPage::read(file.as_ref(), id, PAGE_SIZE).unwrap();
        let metas = [0, 1].map(|id| read(id).meta().unwrap());
        let meta = metas.iter().max_by_key(|it| it.txid).unwrap();
        let pages = tx.pages().unwrap();
        let mut referenced = vec![0, 1, meta.root, meta.freelist];
        for info in pages.iter().filter(|it| it.kind != PageKind::Free) {
            let page = read(info.id);
            assert_eq!((page.id(), page.kind()), (info.id, Some(info.kind)));
            assert_eq!(page.count(), info.items);
            assert_eq!(u64::from(page.overflow()), info.overflow);
            if info.kind == PageKind::Freelist {
                referenced.extend(page.free_pages());
                continue;
            }
            for index in 0..page.count() as usize {
                match page.item(index).unwrap() {
                    RawItem::Child { page, .. } => referenced.push(page),
                    RawItem::Bucket { root, .. } if root != 0 => referenced.push(root),
                    RawItem::Bucket { .. } | RawItem::Value { .. } => {}
                }
            }
        }
        referenced.sort_unstable();
        assert_eq!(referenced, pages.iter().map(|it| it.id).collect::<Vec<_>>());
    });
}
