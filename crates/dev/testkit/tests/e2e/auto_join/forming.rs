//! When empty members form a cluster, and when they must not.

use std::os::unix::process::ExitStatusExt as _;

use testkit::certs::Ca;
use testkit::{Server, own};

use super::{
    Site, WAITING, assert_alive_and_unready, eventually, form, has_key, log_line, members, retry,
    wipe,
};
use crate::backups::PLAINTEXT;

#[test]
fn a_cluster_forms_only_with_all_members_and_gets_new_ids_each_time() {
    let mut site = Site::new(3, "http");
    let mut servers = vec![site.spawn(0, &[]), site.spawn(1, &[])];
    for server in &servers {
        log_line(
            server,
            &[WAITING, "m2 has not responded", r#""missing":"m2""#],
        );
        log_line(server, &["anyone who reaches the peer port can join"]);
        assert_alive_and_unready(server);
    }
    assert_eq!(servers[1].stop().signal(), Some(15));
    servers[1].respawn();
    let other_token = "--initial-cluster-token=other";
    servers.push(site.spawn(2, &[other_token]));
    log_line(&servers[0], &[WAITING, "m2 has another --initial-cluster"]);
    servers[2].remove_arg(other_token);
    let existing = "--initial-cluster-state=existing";
    servers[2].add_arg(existing);
    servers[2].respawn();
    log_line(&servers[0], &[WAITING, "m2 does not form", "existing"]);
    servers[2].remove_arg(existing);
    servers[2].respawn();

    retry(&servers[0], &["put", "k", "v"]);
    servers.iter().for_each(has_key);
    let cluster_id =
        |server: &Server| log_line(server, &["forming a new cluster"])["cluster-id"].clone();
    let first = cluster_id(&servers[0]);
    servers.iter_mut().for_each(wipe);
    servers.iter_mut().for_each(Server::respawn);
    assert_ne!(cluster_id(&servers[0]), first);
}

#[test]
fn two_wiped_members_wait_beside_the_survivor_until_it_is_recovered() {
    let mut servers = form(3, &[]);
    servers[2].stop();
    servers[..2].iter_mut().for_each(wipe);
    servers[..2].iter_mut().for_each(Server::respawn);
    log_line(&servers[0], &[WAITING, "m2 has not responded"]);
    servers[2].respawn();
    for server in &servers[..2] {
        let parts = [WAITING, "never repaired automatically", "etcdutl recover"];
        log_line(server, &parts);
        assert!(!server.data_dir().exists());
    }
    servers[2].add_arg("--force-new-cluster");
    servers[2].respawn();
    servers.iter().for_each(has_key);
    assert_eq!(members(&servers[0]).len(), 3);
}

#[test]
fn backups_prevent_an_empty_cluster_and_the_logged_command_restores_them() {
    let store = tempfile::tempdir().unwrap();
    let url = format!("--backup-url=file://{}/it's here", store.path().display());
    std::fs::create_dir(store.path().join("it's here")).unwrap();
    let mut servers = form(3, &[&url, PLAINTEXT]);
    retry(&servers[0], &["backup", "now"]);
    for server in &mut servers {
        wipe(server);
        // Without a choice of encryption, they may still restore, join, and continue the backups.
        server.remove_arg(PLAINTEXT);
    }
    servers.iter_mut().for_each(Server::respawn);
    let parts = [
        "because backups exist",
        r#""restore-on":"m0""#,
        "start-empty",
    ];
    let command = log_line(&servers[2], &parts)["restore"].clone();
    assert_eq!(log_line(&servers[0], &parts)["restore"], command);
    let status = std::process::Command::new("/bin/sh")
        .args([
            "-c",
            &format!(
                r#"etcdutl() {{ "$0" "$@"; }}; {}"#,
                command.as_str().unwrap()
            ),
        ])
        .arg(own::etcdutl())
        .status();
    assert!(status.unwrap().success());
    servers.iter().for_each(has_key);
    retry(&servers[0], &["backup", "now"]);
    servers[0].kill();
    retry(&servers[1], &["backup", "now"]);
}

/// etcd's `etcdutl` writes in place, and in this order.
#[test]
fn a_waiting_member_awaits_the_wal_of_a_restore_that_writes_the_database_first() {
    let mut site = Site::new(1, "http");
    let list = site.list(1);
    let url = site.urls[0].clone();
    let mut server = site.spawn(0, &[]);
    retry(&server, &["put", "k", "v"]);
    let snapshot = server.home().join("saved");
    let restored = server.home().join("restored");
    retry(&server, &["snapshot", "save", snapshot.to_str().unwrap()]);
    let restore = std::process::Command::new(own::etcdutl())
        .args(["snapshot", "restore", "--name=m0", list.as_str()])
        .arg(format!("--initial-advertise-peer-urls={url}"))
        .arg(format!("--data-dir={}", restored.display()))
        .arg(&snapshot)
        .output()
        .unwrap();
    assert!(restore.status.success(), "{restore:?}");
    wipe(&mut server);
    server.add_arg("--initial-cluster-state=existing");
    server.respawn();
    log_line(&server, &[WAITING, "m0 does not form"]);

    let from = restored.join("member");
    let to = server.data_dir().join("member");
    std::fs::create_dir_all(&to).unwrap();
    std::fs::rename(from.join("snap"), to.join("snap")).unwrap();
    log_line(
        &server,
        &[WAITING, "but not yet the WAL", "if the restore has failed"],
    );
    std::fs::rename(from.join("wal"), to.join("wal")).unwrap();
    has_key(&server);
}

#[test]
fn an_unreadable_backup_store_prevents_forming_and_an_unused_one_does_not() {
    let store = tempfile::tempdir().unwrap();
    let file = store.path().join("file");
    std::fs::write(&file, "").unwrap();
    let url = format!("--backup-url=file://{}/backups", file.display());
    let server = Site::new(1, "http").spawn(0, &[&url, PLAINTEXT]);
    log_line(&server, &[WAITING, "cannot read its backup store"]);
    std::fs::remove_file(&file).unwrap();
    std::fs::create_dir_all(file.join("backups")).unwrap();
    retry(&server, &["put", "k", "v"]);
}

#[test]
fn an_empty_member_waits_while_its_peers_are_in_different_clusters() {
    let mut site = Site::new(3, "http");
    let alone: Vec<String> = (0..2)
        .map(|at| format!("--initial-cluster=m{at}={}", site.urls[at]))
        .collect();
    let servers = [site.spawn(0, &[&alone[0]]), site.spawn(1, &[&alone[1]])];
    for server in &servers {
        retry(server, &["put", "k", "v"]);
    }
    log_line(&site.spawn(2, &[]), &[WAITING, "different clusters"]);
    assert!(servers.iter().all(|server| members(server).len() == 1));
}

#[test]
fn a_member_joins_only_with_a_trusted_peer_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Ca::new("ca");
    let foreign = Ca::new("foreign");
    let trust = format!("--peer-trusted-ca-file={}", ca.write(dir.path(), "ca.crt"));
    let [cert, key] = ca.issue(dir.path(), "first", "peer").server_flags("peer-");
    let mut site = Site::new(2, "https");
    let first = site.spawn(0, &[&site.list(1), &trust, &cert, &key]);
    retry(&first, &["put", "k", "v"]);
    assert!(!first.log().contains("without peer certificates"));
    let [cert, key] = foreign
        .issue(dir.path(), "second", "peer")
        .server_flags("peer-");
    let mut second = site.spawn(1, &[&trust, &cert, &key]);
    log_line(&second, &[WAITING, "m0 has not responded"]);
    assert_eq!(members(&first).len(), 1);
    ca.issue(dir.path(), "second", "peer");
    second.respawn();
    has_key(&second);
}

#[test]
fn a_foreign_cluster_at_a_listed_address_is_not_joined() {
    let mut site = Site::new(2, "http");
    let list = format!("--initial-cluster=foreign={}", site.urls[1]);
    let mut other = site.spawn(1, &["--name=foreign", &list]);
    retry(&other, &["put", "foreign", "key"]);
    let first = site.spawn(0, &[]);
    eventually("the member waits", || {
        assert_eq!(members(&other).len(), 1);
        first
            .log()
            .contains("m1 responds for a cluster")
            .then_some(())
    });
    wipe(&mut other);
    other.remove_arg("--name=foreign");
    other.remove_arg(&list);
    other.respawn();
    assert_eq!(retry(&first, &["get", "foreign"]), "");
}

#[test]
fn a_name_can_be_corrected_until_a_member_has_run_in_the_directory() {
    let mut site = Site::new(2, "http");
    let first = site.spawn(0, &[&site.list(1)]);
    retry(&first, &["put", "k", "v"]);
    // The cluster cannot call this joiner back, but it reserves an ID.
    let unused = testkit::ports::Port::reserve();
    let url = format!("http://127.0.0.1:{}", unused.number());
    let list = format!("{},typo={url}", site.list(1));
    let wrong = [
        "--name=typo",
        &list,
        &format!("--initial-advertise-peer-urls={url}"),
    ];
    let mut second = site.spawn(1, &wrong);
    log_line(&second, &[WAITING, "asked m0 to join"]);
    for arg in wrong {
        second.remove_arg(arg);
    }
    second.respawn();
    has_key(&second);
}

#[test]
fn an_unmounted_backup_volume_prevents_forming_even_if_the_directory_exists() {
    let volume = testkit::need!(testkit::inject::tmpfs::Tmpfs::mount(16));
    let root = volume.path().display();
    let fstab = volume.path().join("fstab");
    let harmless = format!(
        "a / ext4 rw\nb {root}/ tmpfs rw\n#c {root}/nfs nfs rw\nd {root}/nfs nfs rw,noauto\ne {root}/n nfs rw\n"
    );
    std::fs::write(&fstab, format!("{harmless}f {root}/nfs nfs rw\n")).unwrap();
    std::fs::create_dir_all(volume.path().join("nfs/etcd/prod")).unwrap();
    let script = r#"mount --bind "$0" /etc/fstab && exec "$@""#;
    let server = Server::builder(own::etcd())
        .wrapper(&[
            "unshare",
            "--mount",
            "sh",
            "-c",
            script,
            fstab.to_str().unwrap(),
        ])
        .arg("--auto-join")
        .arg(format!("--backup-url=file://{root}/nfs/etcd/prod"))
        .arg(PLAINTEXT)
        .spawn();
    log_line(&server, &[WAITING, "/nfs is not mounted"]);
    std::fs::write(&fstab, harmless).unwrap();
    retry(&server, &["put", "k", "v"]);
}

#[test]
fn a_missing_backup_directory_prevents_forming_until_the_operator_creates_it() {
    let volume = tempfile::tempdir().unwrap();
    let dir = volume.path().join("prod");
    let url = format!("--backup-url=file://{}", dir.display());
    let server = Site::new(1, "http").spawn(0, &[&url, PLAINTEXT]);
    log_line(&server, &[WAITING, "mount the backup volume, or create"]);
    assert!(!dir.exists() && !server.data_dir().join("member/wal").exists());
    std::fs::create_dir(&dir).unwrap();
    retry(&server, &["backup", "now"]);
}
