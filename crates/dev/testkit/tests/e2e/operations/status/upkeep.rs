//! Clocks, certificates, backups and the migration.

use std::time::{Duration, SystemTime};

use testkit::certs::Ca;
use testkit::inject::clock;
use testkit::{Builder, Cluster, Version, interop, need, own};

use super::{FLAGS, Operator, contains, start, three};

#[test]
fn a_skewed_clock() {
    let mut cluster = start(&three(), &[]);
    let operator = Operator::at(&cluster.servers[0]);
    let mut restart = |ahead| {
        let server = &mut cluster.servers[0];
        server.stop();
        clock::put_ahead(server, ahead);
        server.restart().unwrap();
    };
    restart(600);
    operator.finds("clock_skew", &["m1"], "10 min ahead");
    restart(0);
    operator.sees(&[]);
}

#[test]
fn expiring_certificates_of_stele_and_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    let dir = tempfile::tempdir().unwrap();
    let issuer = Ca::new("authority");
    let expiry = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_hours(5 * 24);
    let pair = issuer.issue_with(dir.path(), "server", "expiring", |params| {
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(expiry.as_secs());
    });
    let [cert, key] = pair.server_flags("");
    let args = [FLAGS[0], &cert, &key];
    let cluster = Cluster::start_with(
        &[own::etcd(), etcd, own::etcd()],
        &args,
        Builder::secure_clients,
    );
    let mut operator = Operator::at(&cluster.servers[0]);
    operator
        .flags
        .push(format!("--cacert={}", issuer.write(dir.path(), "ca.crt")));
    let finding = operator.finds("certificate_expiring", &["m1", "m2", "m3"], "in 5 days");
    assert!(contains(&finding, "--cert-file of m2"), "{finding}");
    issuer.issue(dir.path(), "server", "renewed");
    operator.sees_health();
}

#[test]
fn stale_backups_and_an_unfinished_migration() {
    let dir = tempfile::tempdir().unwrap();
    let obstacle = dir.path().join("backups");
    std::fs::write(&obstacle, "").unwrap();
    let url = format!("--backup-url=file://{}/a", obstacle.display());
    let cluster = start(
        &[own::etcd()],
        &[&url, crate::backups::PLAINTEXT, "--act-as-release=3.5"],
    );
    let operator = Operator::at(&cluster.servers[0]);
    let stale = operator.finds("backups_stale", &["m1"], "backup now");
    std::fs::remove_file(&obstacle).unwrap();
    std::fs::create_dir_all(obstacle.join("a")).unwrap();
    operator.reads(&stale, "Restorable");

    let status = operator.sees(&["migration_unfinished", "single_member"]);
    assert_eq!(status["verdict"], "healthy");
    operator.reads(&status["findings"][0], "act-as-release");
}
