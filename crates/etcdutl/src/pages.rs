//! The check of a database's pages.

use std::path::Path;

use go_compat::shell_word;

use crate::files::Database;
use crate::{Error, Interrupt, Progress};

/// What the check of the pages has found.
pub(crate) struct PageReport {
    /// The inconsistencies that make the file corrupt.
    pub errors: Vec<String>,
    /// The first branch page that has a single child.
    single_child_branch: Option<u64>,
}

impl PageReport {
    /// Returns whether the file is intact, but etcd can panic on it until it is defragmented.
    pub fn needs_defrag(&self) -> bool {
        self.errors.is_empty() && self.single_child_branch.is_some()
    }

    /// Returns a warning if etcd cannot work on the database at `path` although it is intact. Stele
    /// can, so the warning must not change an exit code.
    pub fn warning(&self, path: &Path) -> Option<String> {
        let page = self.single_child_branch?;
        let is_in_data_dir = path.ends_with("member/snap/db");
        let remedy = match path.ancestors().nth(3).filter(|_| is_in_data_dir) {
            Some(dir) => {
                let dir = Path::new(".").join(dir);
                format!(
                    "Before you start etcd on this directory, run: etcdutl defrag --data-dir {}",
                    shell_word(&dir.to_string_lossy())
                )
            }
            None => "Stele's 'etcdutl snapshot restore' repairs that; after any other restore, run 'etcdutl defrag' on the new data directory before you start etcd".to_owned(),
        };
        Some(format!(
            "etcd needs a defrag first: branch page {page} has a single child, on which etcd can panic when it deletes a record. \
             Stele is not affected. {remedy}"
        ))
    }
}

/// Runs bbolt's page consistency check. `strict` also reports inconsistencies that affect only
/// writers.
pub(crate) fn check_pages(
    database: &Database,
    strict: bool,
    interrupt: &Interrupt,
) -> Result<PageReport, Error> {
    let progress = Progress::new(interrupt, "checking", database.tx.size());
    let mut should_continue = |done| progress.reached(done).is_ok();
    let found = database
        .tx
        .check_with_progress(strict, &mut should_continue);
    interrupt.check()?;
    Ok(PageReport {
        errors: found.errors.iter().map(ToString::to_string).collect(),
        single_child_branch: found.single_child_branches.first().map(|it| it.page),
    })
}
