//! `etcdutl backup prune`.

use testkit::s3::S3Server;
use testkit::{Server, files, need};

use super::{Backup, back_up, ctl, value};

/// Puts a key, and returns the history that has it.
fn write(server: &Server, value: &str) -> String {
    ctl(server).ok(&["put", "k", value]);
    back_up(server, &[])["history"].as_str().unwrap().to_owned()
}

/// Starts a member on a copy of a stopped one, which begins a descendant history.
fn descendant(backup: &Backup, parent: &Server, name: &str) -> Server {
    files::copy_dir(parent.data_dir(), &backup.path(name));
    backup.member().data_dir(backup.path(name)).start().unwrap()
}

/// Returns the `field` of each history that a command reports.
fn each(backup: &Backup, command: &str, args: &[&str], field: &str) -> Vec<String> {
    let report = backup.json(command, args);
    let histories = report["histories"].as_array().unwrap().iter();
    histories
        .map(|history| history[field].as_str().unwrap().to_owned())
        .collect()
}

fn deletes_only_what_has_ended(backup: &Backup) {
    let mut old = backup.member().start().unwrap();
    let ended = write(&old, "old");
    old.stop();
    backup.fails("prune", &["--history", &ended], "pass --force");
    let new = descendant(backup, &old, "new");
    let live = write(&new, "new");

    let actions = |args: &[&str]| each(backup, "prune", args, "action");
    assert_eq!(actions(&[]), ["keep", "keep"]);
    assert_eq!(
        actions(&["--older-than=0", "--dry-run"]),
        ["delete", "keep"]
    );
    backup.fails("prune", &["--history", &ended], "more recent than");
    let chosen = ["--history", &ended, "--older-than=0", "--dry-run"];
    assert_eq!(actions(&chosen), ["delete"]);
    backup.fails("prune", &["--history", &live], "pass --force");
    backup.fails("prune", &["--force"], "requires --history");
    assert_eq!(each(backup, "list", &[], "id"), [&*ended, &live]);

    assert_eq!(actions(&["--older-than=1ms"]), ["delete", "keep"]);
    assert_eq!(write(&new, "newer"), live);
    assert_eq!(each(backup, "list", &[], "id"), [live]);
    assert!(!backup.path("backups").join(ended).exists());
    let etcdutl = testkit::own::etcdutl();
    let etcd = testkit::own::etcd();
    assert_eq!(value(&backup.serve(&[], &etcdutl, &etcd), "k"), "newer");
}

#[test]
fn an_ended_history_is_deleted_from_a_directory() {
    deletes_only_what_has_ended(&Backup::directory());
}

#[test]
fn an_ended_history_is_deleted_from_a_bucket() {
    let store = need!(S3Server::minio());
    deletes_only_what_has_ended(&Backup::bucket(store.environment()));
}

#[test]
fn a_drill_or_an_unrelated_cluster_does_not_end_a_history() {
    let backup = Backup::directory();
    let mut server = backup.member().start().unwrap();
    let own = write(&server, "before");
    server.stop();
    let drill = write(&descendant(&backup, &server, "drill"), "drill");
    server.restart().unwrap();
    assert_eq!(write(&server, "after"), own);
    server.stop();
    write(&backup.member().start().unwrap(), "unrelated");

    let actions = each(&backup, "prune", &["--older-than=0"], "action");
    assert_eq!(actions, ["keep"; 3]);
    for history in [own, drill] {
        let chosen = ["--history", &history, "--older-than=0"];
        backup.fails("prune", &chosen, "no later history descends from it");
    }
}

#[test]
fn foreign_files_stay_even_if_their_names_start_like_backups() {
    let backup = Backup::directory();
    let history = write(&backup.member().start().unwrap(), "v");
    let [piece, manifest] = [".zst", ".json"].map(|part| backup.files(part).remove(0));
    let mut foreign = vec![
        backup.path("backups").join(&history).join("notes.txt"),
        piece.with_file_name("000000000001-notes.txt"),
        piece.with_extension("zst.bak"),
        manifest.with_extension("json.orig"),
    ];
    let temporary = manifest.with_extension("json.tmp");
    for file in foreign.iter().chain([&temporary]) {
        std::fs::write(file, "mine").unwrap();
    }
    backup
        .run("prune", &["--history", &history, "--force"])
        .ok();
    foreign.sort();
    assert_eq!(backup.files(&history), foreign);
}

#[test]
fn a_history_stays_while_its_descendant_is_damaged() {
    let backup = Backup::directory();
    let mut old = backup.member().start().unwrap();
    let ended = write(&old, "old");
    old.stop();
    let new = write(&descendant(&backup, &old, "new"), "new");
    let piece = &backup.files(&format!("{new}/data"))[0];
    let size = std::fs::read(piece).unwrap().len();
    std::fs::write(piece, vec![0; size]).unwrap();

    let reasons = each(&backup, "prune", &["--older-than=0"], "reason");
    assert!(reasons[0].contains("damaged"), "{reasons:?}");
    backup.fails("prune", &["--history", &ended, "--older-than=0"], "damaged");
    backup.run("prune", &["--history", &ended, "--force"]).ok();
    assert_eq!(each(&backup, "list", &[], "id"), [new]);
}
