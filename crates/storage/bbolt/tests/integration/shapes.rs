//! Trees that Go's check accepts, but on which its writer fails.

use std::path::Path;

use bbolt::{Db, PageKind, RawItem, RawPage};
use disk::{File, Fs, OpenOptions, RealFs};

use crate::support::{assert_valid, content, open, small_pages};

const PAGE_SIZE: u32 = 1024;

fn key(number: u16) -> Vec<u8> {
    [&number.to_be_bytes()[..], &[0; 180]].concat()
}

fn child(page: &RawPage, index: usize) -> u64 {
    match page.item(index).unwrap() {
        RawItem::Child { page, .. } | RawItem::Bucket { root: page, .. } => page,
        RawItem::Value { .. } => panic!("page {} holds values", page.id()),
    }
}

/// Writes a deep tree, and passes `change` the branches from its root to its first leaf, and that
/// leaf.
fn deep_tree(path: &Path, change: impl FnOnce(&dyn File, &mut [RawPage])) -> Db {
    let db = open(path, small_pages());
    let mut tx = db.write().unwrap();
    let mut bucket = tx.create_bucket(b"key").unwrap();
    for number in 0..100 {
        bucket.put(&key(number), b"value").unwrap();
    }
    let meta_page = tx.commit().unwrap().txid % 2;
    db.close().unwrap();
    let options = OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let file = RealFs.open(path, options).unwrap();
    let read = |id| RawPage::read(file.as_ref(), id, PAGE_SIZE).unwrap();
    let buckets = read(read(meta_page).meta().unwrap().root);
    let below =
        |page: &RawPage| (page.kind() == Some(PageKind::Branch)).then(|| read(child(page, 0)));
    let mut pages: Vec<_> = std::iter::successors(Some(read(child(&buckets, 0))), below).collect();
    assert!(pages.len() >= 5, "{} levels", pages.len());
    change(file.as_ref(), &mut pages);
    open(path, small_pages())
}

/// Any selection of the branches above one leaf has a single child, including the root.
#[test]
fn commit_repairs_the_single_child_branches_on_its_path() {
    for selection in 1..16_u32 {
        let dir = tempfile::tempdir().unwrap();
        let db = deep_tree(&dir.path().join("db"), |file, pages| {
            let levels = pages.iter_mut().enumerate();
            for (_, page) in levels.filter(|(level, _)| (selection >> level) & 1 == 1) {
                page.remove_items(1, usize::MAX).unwrap();
                page.write(file, page.id()).unwrap();
            }
        });
        let before = db.read().unwrap();
        let found = before.check_with_progress(true, &mut |_| true);
        assert_eq!(found.errors, []);
        assert_eq!(
            found.single_child_branches.len(),
            selection.count_ones() as usize
        );
        assert_eq!(before.check(), []);
        assert_eq!(before.check_strictly(), found.single_child_branches);
        assert!(before.has_single_child_branch().unwrap());

        let mut tx = db.write().unwrap();
        let mut bucket = tx.bucket(b"key").unwrap().unwrap();
        bucket.put(&key(0), b"value").unwrap();
        tx.commit().unwrap();
        let after = db.read().unwrap();
        assert!(!after.has_single_child_branch().unwrap());
        assert_valid(&after);
        assert_eq!(content(&after).unwrap(), content(&before).unwrap());
    }
}

#[test]
fn strict_check_finds_leaves_at_different_depths() {
    let dir = tempfile::tempdir().unwrap();
    let db = deep_tree(&dir.path().join("db"), |file, pages| {
        let [.., parent, leaf] = pages else {
            unreachable!("the tree is deep");
        };
        leaf.write(file, parent.id()).unwrap();
    });
    let tx = db.read().unwrap();
    assert_eq!(tx.check(), []);
    let errors = tx.check_with_progress(true, &mut |_| true).errors;
    assert!(
        errors[0]
            .to_string()
            .ends_with("leaves at different depths")
    );
}
