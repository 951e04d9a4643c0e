//! Restores to random revisions equal the history that a checked load has recorded under faults.

use testkit::checked::{CheckedLoad, Config, read_keys};
use testkit::grpc::Clients;
use testkit::s3::S3Server;
use testkit::{Cluster, Version, interop, need, own};

use super::{Backup, back_up};

/// Runs the load with leader changes, kills and an outage, which `set_away` starts and ends.
async fn restores_match_the_history(backup: &Backup, mut set_away: impl FnMut(bool)) {
    let etcd = need!(interop::etcd(Version::V37));
    let etcdutl = need!(interop::etcdutl(Version::V37));
    let mut cluster = Cluster::start(&[own::etcd(), own::etcd(), own::etcd()], &[]);
    let restart_all = |cluster: &mut Cluster| {
        cluster.servers.iter_mut().for_each(testkit::Server::kill);
        cluster
            .servers
            .iter_mut()
            .for_each(testkit::Server::respawn);
        cluster
            .servers
            .iter_mut()
            .for_each(|server| server.wait_ready().unwrap());
    };
    for server in &mut cluster.servers {
        backup
            .env
            .iter()
            .for_each(|(name, value)| server.set_env(name, value));
        backup.flags().iter().for_each(|flag| server.add_arg(flag));
        server.add_arg("--backup-full-interval=3s");
    }
    restart_all(&mut cluster);
    back_up(&cluster.servers[0], &[]);
    let load = CheckedLoad::start(&cluster, Config::default()).await;
    load.wait_for_responses(150).await;
    cluster.move_leader((cluster.leader().await + 1) % 3).await;
    // Each member is killed once, and so the writer is too.
    for member in 0..3 {
        cluster.servers[member].kill();
        load.wait_for_responses(100).await;
        back_up(&cluster.servers[(member + 1) % 3], &[]);
        cluster.servers[member].restart().unwrap();
    }
    set_away(true);
    load.wait_for_responses(300).await;
    set_away(false);
    load.wait_for_responses(100).await;
    restart_all(&mut cluster);
    load.wait_for_responses(100).await;
    let report = load.stop().await;
    report.assert_valid();
    let last = back_up(&cluster.servers[0], &[])["revision"]
        .as_i64()
        .unwrap();
    drop(cluster);

    backup.run("verify", &[]).ok();
    let list = backup.json("list", &[]);
    println!("{list}");
    assert_eq!(list["histories"].as_array().unwrap().len(), 1);
    let spans = list["histories"][0]["spans"].as_array().unwrap().iter();
    let revisions = spans.flat_map(|span| {
        span["first_revision"].as_i64().unwrap()..=span["last_revision"].as_i64().unwrap()
    });
    let revisions = revisions.collect::<Vec<i64>>();
    let mut rng = primitives::Rng::new(last as u64);
    for revision in [
        rng.pick(&revisions),
        rng.pick(&revisions),
        rng.pick(&revisions),
        last,
    ] {
        let server = backup.serve(&["--to-revision", &revision.to_string()], &etcdutl, &etcd);
        // Leases start to expire, so read at the revision.
        let found = read_keys(&mut Clients::new(&server.url()), "checked/", revision).await;
        assert_eq!(found.unwrap(), report.keys_at(revision), "{revision}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_a_directory() {
    let backup = Backup::directory();
    let here = backup.path("backups");
    let away = backup.path("away");
    // A link and a file replace each other atomically.
    let set_away = |is_away| {
        let next = backup.path("next");
        if is_away {
            std::fs::write(&next, "").unwrap();
        } else {
            std::os::unix::fs::symlink(&away, &next).unwrap();
        }
        std::fs::rename(&next, &here).unwrap();
    };
    std::fs::rename(&here, &away).unwrap();
    set_away(false);
    restores_match_the_history(&backup, set_away).await;
}

async fn in_a_bucket(mut server: S3Server) {
    let backup = Backup::bucket(server.environment());
    restores_match_the_history(&backup, |is_away| {
        if is_away {
            server.kill();
        } else {
            server.start();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_minio() {
    in_a_bucket(need!(S3Server::minio())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_garage_with_stele_long() {
    if std::env::var_os("STELE_LONG").is_some() {
        in_a_bucket(need!(S3Server::garage())).await;
    }
}
