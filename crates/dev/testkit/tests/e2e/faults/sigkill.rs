//! Repeated SIGKILL under load. No acknowledged write may be lost.
//!
//! The default is 50 kills; `STELE_LONG=1` raises it to 1,000, and `STELE_KILLS=n` sets any number.
//! Snapshots, compactions and defragmentations run concurrently with the load, so that kills
//! interrupt them too.

use std::time::Duration;

use primitives::Rng;
use testkit::grpc::Clients;
use testkit::interop::{self, Version};
use testkit::load::{Ledger, Load, LoadConfig};
use testkit::{Server, files, need, own};

fn kills() -> usize {
    let given = std::env::var("STELE_KILLS")
        .ok()
        .and_then(|n| n.parse().ok());
    let long = std::env::var_os("STELE_LONG").is_some();
    given.unwrap_or(if long { 1000 } else { 50 })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost() {
    let seed = std::process::id().into();
    println!("seed {seed}");
    let mut rng = Rng::new(seed);
    // Snapshot often, so that some runs have several snapshots and some have none.
    let mut server = Server::builder(own::etcd())
        .args(&["--snapshot-count=300", "--snapshot-catchup-entries=50"])
        .start()
        .unwrap();
    let mut ledger = Ledger::default();
    for kill in 1..=kills() {
        let load = Load::start(&server.url(), LoadConfig::default(), &ledger);
        let mut side = Clients::new(&server.url());
        let compact = kill % 5 == 0;
        let defrag = kill % 7 == 0;
        let revision = ledger.highest() - 20;
        let maintenance_task = tokio::spawn(async move {
            if compact && revision > 1 {
                let _ = side.compact(revision, kill % 2 == 0).await;
            }
            if defrag {
                let request = api::etcdserverpb::DefragmentRequest {};
                let _ = side.maintenance.defragment(request).await;
            }
        });
        tokio::time::sleep(Duration::from_millis(rng.between(20, 250) as u64)).await;
        server.kill();
        maintenance_task.abort();
        load.stop(&mut ledger).await;
        server
            .restart()
            .unwrap_or_else(|error| panic!("after kill {kill}: {error}"));
        let violations = ledger.check(&server.url()).await;
        assert!(violations.is_empty(), "after kill {kill}: {violations:#?}");
    }
    println!("{} writes acknowledged in {} runs", ledger.writes, kills());
    assert!(
        ledger.writes > 10 * kills() as u64,
        "too few writes were acknowledged"
    );
    assert_etcd_reads_same_history(&mut server).await;
}

/// Kills the server once more and asserts that etcd reads the same history from a copy of its data
/// directory.
async fn assert_etcd_reads_same_history(server: &mut Server) {
    let mut ours = Clients::new(&server.url());
    let revision = ours.revision().await.unwrap();
    server.kill();
    let real = need!(interop::etcd(Version::V37));
    let copy = server.home().join("copy");
    files::copy_dir(server.data_dir(), &copy);
    let theirs = Server::builder(real).data_dir(copy).start().unwrap();
    server.restart().unwrap();
    let mut ours = Clients::new(&server.url());
    let mut theirs = Clients::new(&theirs.url());
    for back in [0, 1, 5, 15] {
        let l = ours.hash_kv(revision - back).await.unwrap();
        let r = theirs.hash_kv(revision - back).await.unwrap();
        assert_eq!(l, r, "Stele and etcd at revision {}", revision - back);
    }
}
