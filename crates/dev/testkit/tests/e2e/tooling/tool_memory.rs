//! The memory of `etcdutl` does not grow with the file. Mapped pages count too.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use disk::{Fs as _, OpenOptions, RealFs};
use testkit::own;
use testkit::well_behaved::resident_mib;

const DATABASE_MIB: i64 = 256;
const MAX_RESIDENT_MIB: f64 = 192.0;

/// Writes a database whose records have 1 MiB each.
fn write_database(path: &Path) {
    let mut loader = bbolt::BulkLoader::new(RealFs.open(path, OpenOptions::create()).unwrap());
    let value = vec![b'v'; 1 << 20];
    for version in 1..=DATABASE_MIB {
        let revision = version + 1;
        let position = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
        let record = api::RawKv::encode(b"key", 2, revision, version, &value, 0);
        let pair = (position, &record.encoded()[..]);
        loader.add_run(&[pair]).unwrap();
    }
    loader.finish_bucket(b"key").unwrap();
    loader.finish().unwrap();
}

/// Returns whether a child runs its own program. For a moment after `spawn` has returned, it can still
/// share the memory of this process.
fn has_own_memory(pid: u32) -> bool {
    let program = std::fs::read_link(format!("/proc/{pid}/exe"));
    program.is_ok_and(|it| it != std::env::current_exe().unwrap())
}

#[test]
fn status_restore_and_defrag_keep_little_of_the_file_resident() {
    let home = tempfile::tempdir().unwrap();
    write_database(&home.path().join("db"));
    for line in [
        "snapshot status db",
        "snapshot restore db --skip-hash-check --data-dir=new",
        "defrag --data-dir=new",
    ] {
        let mut command = Command::new(own::etcdutl());
        command.args(line.split(' ')).current_dir(home.path());
        let mut tool = command.stdout(Stdio::null()).spawn().unwrap();
        let mut peak_mib = 0.0_f64;
        while tool.try_wait().unwrap().is_none() {
            if has_own_memory(tool.id()) {
                peak_mib = peak_mib.max(resident_mib(tool.id()));
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        assert!(tool.wait().unwrap().success(), "{line}");
        assert!(peak_mib < MAX_RESIDENT_MIB, "{line}: {peak_mib} MiB");
    }
}
