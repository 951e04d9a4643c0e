//! `etcdctl undelete`, against Stele and etcd. The tests run the commands that it prints.

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::process::{Child, ChildStdout};

use client::Txn;
use serde_json::json;
use tempfile::TempDir;
use testkit::grpc::Clients;
use testkit::{Etcdctl, Output, Server, Version, interop, need, own};

use super::enable_auth;
use crate::backups::{Backup, back_up};

/// A server with the tools, and a directory for what the printed commands write.
struct Site {
    server: Server,
    etcdctl: Etcdctl,
    dir: TempDir,
}

impl Site {
    fn new(server: Server) -> Self {
        let mut etcdctl = server.etcdctl(own::etcdctl());
        let timeout = ("ETCDCTL_COMMAND_TIMEOUT".to_owned(), "60s".to_owned());
        etcdctl.env.push(timeout);
        Self {
            server,
            etcdctl,
            dir: TempDir::new().unwrap(),
        }
    }

    fn stele(args: &[&str]) -> Self {
        Self::new(Server::builder(own::etcd()).args(args).start().unwrap())
    }

    fn with_backups(backup: &Backup) -> Self {
        let site = Self::stele(&backup.flags().each_ref().map(String::as_str));
        back_up(&site.server, &[]);
        site
    }

    fn run(&self, words: &str) -> Output {
        self.etcdctl.run(words.split(' '))
    }

    /// Runs commands that are separated by `; `, and returns the revision after them.
    fn ok(&self, commands: &str) -> i64 {
        for command in commands.split("; ") {
            self.run(command).ok();
        }
        let response = super::json(&self.etcdctl, &["get", "any"]);
        response["header"]["revision"].as_i64().unwrap()
    }

    /// Asserts that a command fails with a message that contains `part`, and returns that.
    #[track_caller]
    fn fails(&self, words: &str, part: &str) -> String {
        let output = self.run(words);
        let message = output.err();
        assert!(output.code != 0 && message.contains(part), "{message}");
        message
    }

    /// Returns the keys and values with a prefix, separated by spaces.
    fn pairs(&self, prefix: &str) -> String {
        let lines = self.run(&format!("get --prefix {prefix}")).ok();
        lines.trim_end().replace('\n', " ")
    }

    fn lease(&self) -> String {
        let granted = self.run("lease grant 3600").ok();
        granted.split(' ').nth(1).unwrap().to_owned()
    }

    /// Pastes the indented lines of `text` into a shell that knows no endpoint.
    fn paste(&self, text: &str) -> String {
        let commands: Vec<_> = text.lines().filter(|it| it.starts_with("  ")).collect();
        assert!(!commands.is_empty(), "{text}");
        let endpoint = self.server.endpoint();
        for command in commands.iter().filter(|it| !it.starts_with("  etcdutl ")) {
            assert!(command.contains(&endpoint), "{command}");
        }
        let tools = [own::etcdctl(), own::etcdutl()];
        let [ctl, utl] = tools.each_ref().map(|it| it.parent().unwrap().display());
        let mut bash = Etcdctl::offline("bash");
        bash.dir = Some(self.dir.path().to_owned());
        bash.env.clone_from(&self.etcdctl.env);
        let path = format!("{ctl}:{utl}:{}", std::env::var("PATH").unwrap());
        bash.env.push(("PATH".to_owned(), path));
        bash.ok(&["-ec", &commands.join("\n")])
    }

    /// Writes `count` keys with the prefix `many/`, deletes them, and returns that revision.
    fn delete_many(&self, count: usize) -> i64 {
        let keys: Vec<_> = (0..count).map(many).collect();
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let mut clients = Clients::new(&self.server.url());
            for batch in keys.chunks(128) {
                let puts = batch.iter().map(|key| client::put(key.clone(), "old"));
                let txn = puts.fold(Txn::new(), Txn::and_then);
                let request = api::etcdserverpb::TxnRequest::from(txn);
                clients.kv.txn(request).await.unwrap();
            }
        });
        self.ok("del --prefix many/")
    }

    /// Starts to restore `many/`. The command blocks after some thousand keys, until its output is read.
    fn start_apply(&self) -> (Child, BufReader<ChildStdout>) {
        let words = ["undelete", "--prefix", "many/", "--apply"];
        let mut child = self.etcdctl.command(words).spawn().unwrap();
        let mut out = BufReader::new(child.stdout.take().unwrap());
        let mut start = String::new();
        out.read_line(&mut start).unwrap();
        out.read_line(&mut start).unwrap();
        assert!(start.contains("RESTORED"), "{start}");
        (child, out)
    }
}

fn many(number: usize) -> String {
    format!("many/{number:060}")
}

fn leaves_later_changes_alone(site: &Site) {
    site.ok(
        "put app/earlier 0; del app/earlier; put app/a 1; put app/b 2; put app/c 3; put app/d 4",
    );
    let revision = site.ok("put other 5; del --prefix app/");
    let present = site.ok("put app/b new; del other");
    let preview = site.run("undelete --prefix app/").ok();
    let start = format!(
        "Found 4 deletions at revision {revision}.\n\
         WOULD_RESTORE     \"app/a\"\n\
         LEFT_ALONE        \"app/b\": it was written since\n"
    );
    assert!(preview.starts_with(&start), "{preview}");
    assert_eq!(site.ok("get any"), present);

    site.ok("put app/c newer; put app/d brief; del app/d");
    let applied = site.paste(&preview);
    let end = "\"app/d\": it was written and deleted again since\nRestored 1 key; 3 left alone.\n";
    assert!(applied.ends_with(end), "{applied}");
    assert_eq!(site.pairs("app/"), "app/a 1 app/b new app/c newer");

    let present = site.ok("get any");
    let again = site.paste(&preview);
    assert!(again.ends_with("Restored 0 keys; 1 already restored; 3 left alone.\n"));
    assert_eq!(site.ok("get any"), present);

    // The first run undoes the deletion of `app/d`. The second must not go on to an earlier one.
    for _ in 0..2 {
        assert_eq!(site.ok("undelete --prefix app/ --apply"), present + 1);
    }
    site.ok("undelete other --apply");
    assert_eq!(site.pairs("other"), "other 5");
    site.fails("undelete app/", "no deletion of the key \"app/\"");
}

fn undoes_single_deletions(site: &Site) {
    site.ok("put one/old 0; del one/old; put one/a 1; put one/b 2; put one/kept 3");
    let since = site.ok("del one/a");
    site.ok("put one/b 22; put one/kept 33; del one/b; put one/c 4; del one/c");
    let preview = site.run(&format!("undelete --prefix one/ --since {since}"));
    site.ok("put one/later 5; del one/later");
    site.paste(&preview.ok());
    assert_eq!(site.pairs("one/"), "one/a 1 one/b 22 one/c 4 one/kept 33");
}

fn respects_leases(site: &Site) {
    let [living, ended, later] = [(); 3].map(|()| site.lease());
    let revision = site.ok(&format!(
        "put job/ended 1 --lease={ended}; put job/lock 2 --lease={living}; put job/plain 3; del --prefix job/"
    ));
    site.ok(&format!(
        "lease revoke {ended}; put job/later 4 --lease={later}; lease revoke {later}"
    ));
    site.fails("undelete --prefix job/ --apply", "with --rev");
    let applied = site.paste(&site.run("undelete --prefix job/").ok());
    assert!(applied.contains("\"job/ended\": its lease has ended"));
    assert!(applied.contains("\"job/lock\": it had a lease"));
    assert_eq!(site.pairs("job/"), "job/plain 3");

    let preview = site.run(&format!("undelete --prefix job/ --rev {revision} --leased"));
    site.paste(&preview.ok());
    assert_eq!(site.pairs("job/"), "job/lock 2 job/plain 3");
    site.ok(&format!("lease revoke {living}"));
    assert_eq!(site.pairs("job/"), "job/plain 3");
}

fn needs_only_its_keys(site: &Site) {
    site.ok("put /app/a 1; put /app/b 2; del --prefix /app/; put /mail/a 1; del /mail/a");
    site.ok("role add mail; role grant-permission mail write /mail/ --prefix");
    enable_auth(&site.etcdctl);
    site.run("--user=root:secret user grant-role ann mail").ok();
    let preview = site.run("--user=ann:secret undelete /app/a").ok();
    assert!(preview.contains("--user=ann --rev") && !preview.contains("secret"));
    let applied = site.run("--user=ann:secret undelete --prefix /app/ --apply");
    assert!(applied.ok().ends_with("Restored 2 keys.\n"));
    site.fails(
        "--user=ann:secret undelete /mail/a",
        "needs permission to read",
    );
}

fn works_with(server: Server) {
    let site = Site::new(server);
    leaves_later_changes_alone(&site);
    undoes_single_deletions(&site);
    respects_leases(&site);
    let revision = site.ok("put gone 1; del gone");
    site.ok(&format!("put later 1; compaction {}", revision + 1));
    assert!(
        site.fails("undelete gone", "is compacted")
            .contains("add --prefix")
    );
    site.fails(
        &format!("undelete gone --rev {revision}"),
        "backup diff BACKUP_URL",
    );
    needs_only_its_keys(&site);
}

/// Limits far below the defaults, and a cheap password hash.
const SMALL: [&str; 3] = [
    "--max-txn-ops=3",
    "--max-request-bytes=5000",
    "--bcrypt-cost=4",
];

#[test]
fn works_with_stele() {
    works_with(Server::builder(own::etcd()).args(&SMALL).start().unwrap());
}

/// etcd 3.4.16 answers a progress request before its watcher has caught up.
#[test]
fn works_with_etcd() {
    for version in [Version::V34, Version::V37] {
        let etcd = Server::builder(need!(interop::etcd(version)));
        works_with(etcd.args(&SMALL).start().unwrap());
    }
}

#[test]
fn stays_within_the_request_limits() {
    let site = Site::stele(&SMALL);
    let put = |key: &str, length| {
        site.etcdctl
            .run_with_input(["put", key], &vec![b'v'; length])
    };
    for number in 0..10 {
        put(&format!("size/{number}"), 2000).ok();
    }
    let before = site.pairs("size/");
    // A transaction has the key twice.
    put(&format!("size/5{}", "k".repeat(200)), 4700).ok();
    site.ok("del --prefix size/");
    let output = site.run("undelete --prefix size/ --apply");
    assert!(output.out().contains("k\": it is too large"));
    assert!(output.code == 1 && output.err().starts_with("Error: 1 key did not fit"));
    assert_eq!(site.pairs("size/"), before);

    let site = Site::stele(&["--max-request-bytes=6000000"]);
    let words = ["put", "size/large", "--max-request-bytes=6000000"];
    site.etcdctl
        .run_with_input(words, &vec![b'v'; 5_000_000])
        .ok();
    site.ok("put size/small 1");
    let before = site.pairs("size/");
    site.ok("del --prefix size/; undelete --prefix size/ --apply");
    assert!(site.pairs("size/") == before, "the large values differ");
}

#[test]
fn hostile_keys_reach_neither_the_terminal_nor_the_shell() {
    let backup = Backup::directory();
    let site = Site::with_backups(&backup);
    for key in [&b"-it's $(touch x) `a` *"[..], b"\xff\x1b[2J'\\\n  false\n"] {
        let run = |words: &[&str]| {
            let words = words.iter().chain(&["--"]).map(OsString::from);
            let words = words.chain([OsString::from_vec(key.to_vec())]);
            site.etcdctl.run_with_input(words, b"")
        };
        let words = ["put".into(), "--".into(), OsString::from_vec(key.to_vec())];
        site.etcdctl.run_with_input(words, b"value").ok();
        let value = || run(&["get", "--print-value-only"]).ok();
        run(&["del"]).ok();
        let preview = run(&["undelete", "--prefix"]).ok();
        assert!(preview.is_ascii() && !preview.contains('\x1b'), "{preview}");
        site.paste(&preview);
        assert_eq!(value(), "value\n");

        run(&["del"]).ok();
        site.ok(&format!("compaction {}", site.ok("get any")));
        site.paste(&run(&["undelete", &format!("--rev={}", site.ok("get any"))]).err());
        assert_eq!(value(), "value\n");
    }
    assert!(!site.dir.path().join("x").exists());
}

#[test]
fn formats_and_bad_arguments() {
    let site = Site::stele(&[]);
    site.ok("put a 1; put ab 2; del --prefix a; put ab 3");
    let mut shown = super::json(&site.etcdctl, &["undelete", "--prefix", ""]);
    let command = shown["command"].take();
    let keys = json!([
        {"key": "YQ==", "revision": 4, "state": "WOULD_RESTORE"},
        {"key": "YWI=", "revision": 4, "state": "LEFT_ALONE", "reason": "it was written since"},
    ]);
    let expected = json!({
        "first_revision": 4, "revision": 4, "applied": false, "keys": keys,
        "restored": 1, "already_restored": 0, "left_alone": 1, "command": null,
    });
    assert_eq!(shown, expected);
    site.paste(&format!("  {}", command.as_str().unwrap()));
    let fields = site.run("undelete a -w fields").ok();
    assert!(
        fields.contains("\"State\" : \"ALREADY_RESTORED\"\n"),
        "{fields}"
    );
    assert!(site.run("undelete a --hex").ok().contains(" \\x61\n"));
    for (words, message) in [
        ("undelete", "needs one argument"),
        ("undelete a b", "needs one argument"),
        ("undelete a --rev 0", "must be positive"),
        ("undelete a --since 4 --rev 3", "must not be before"),
        (
            "undelete a --rev 3",
            "no deletion of the key \"a\" at revision 3",
        ),
        ("undelete a --since 10m", "takes a revision"),
        ("undelete a --since 99", "future revision"),
        ("undelete a -w table", "not supported"),
    ] {
        site.fails(words, message);
    }
}

#[test]
fn a_compacted_deletion_returns_from_the_backups() {
    let backup = Backup::directory();
    let site = Site::with_backups(&backup);
    let lease = site.lease();
    let revision = site.ok(&format!(
        "put app/a 1; put app/b 2; put app/lock 3 --lease={lease}; del --prefix app/"
    ));
    site.ok(&format!("compaction {}", site.ok("put app/b new")));
    let listed = site.paste(&site.fails("undelete --prefix app/", "is compacted"));
    assert!(listed.starts_with(&format!("{revision}, ")), "{listed}");

    let words = format!("undelete --prefix app/ --rev {revision}");
    site.paste(&site.fails(&words, "has been compacted"));
    assert_eq!(site.pairs("app/"), "app/a 1 app/b new");
    site.paste(&site.fails(&format!("{words} --leased"), "has been compacted"));
    assert_eq!(site.pairs("app/"), "app/a 1 app/b new app/lock 3");
}

#[test]
fn the_backups_bring_back_only_deleted_keys_with_their_last_value() {
    let backup = Backup::directory();
    let site = Site::with_backups(&backup);
    let marked = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "deletionTimestamp": "2026-01-01T00:00:00Z"},
    });
    site.ok("put s/again old; put s/kept old; put s/pod old; put s/updated old; put s/written old");
    let since = site.ok("del s/written");
    site.ok("put s/written new; put s/kept new; put s/updated new; del s/updated");
    site.ok(&format!("put s/pod {marked}; del s/pod"));
    let until = site.ok("put s/brief new; del s/brief; del s/again");
    let compacted = site.ok("put s/again new");
    site.ok(&format!("compaction {compacted}; del s/again"));

    let words = format!("undelete --prefix s/ --since {since} --rev {until}");
    let output = site.paste(&site.fails(&words, "has been compacted"));
    let listing = "DELETED   \"s/brief\"\nDELETED   \"s/pod\"\nDELETED   \"s/updated\"\nSUCCESS";
    assert!(output.starts_with(listing), "{output}");
    let restored = "s/brief new s/kept new s/pod old s/updated new s/written new";
    assert_eq!(site.pairs("s/"), restored);
    let script = site.dir.path().join("undo.sh").metadata().unwrap();
    assert_eq!(script.mode() & 0o777, 0o600);

    let notes = site.run("undelete --prefix s/").err();
    assert!(
        notes.contains(&format!("before revision {compacted} is compacted")),
        "{notes}"
    );
    let usable = format!("--since {} --prefix", compacted + 1);
    site.paste(&site.fails("undelete --prefix s/ --since 1", &usable));
    assert_eq!(site.pairs("s/"), format!("s/again new {restored}"));
}

#[test]
fn a_later_deletion_does_not_take_the_place_of_an_unfinished_one() {
    let site = Site::stele(&[]);
    let mistake = site.ok("put r/a 1; put r/b 2; put r/c 3; del --prefix r/");
    site.ok("put r/job done; del r/job");
    let notes = site.run("undelete --prefix r/").err();
    let note = format!("3 keys missing, 3 of them at revision {mistake}.");
    assert!(notes.contains(&note), "{notes}");

    // This is what an interrupted run leaves.
    site.ok("undelete r/a --apply");
    site.paste(&site.fails("undelete --prefix r/ --apply", "only partly undone"));
    assert_eq!(site.pairs("r/"), "r/a 1 r/b 2 r/c 3");

    // A client that has written new values is no reason to refuse.
    site.ok("del --prefix r/; put r/a 4; put r/d 5; del r/d; undelete --prefix r/ --apply");
    assert_eq!(site.pairs("r/"), "r/a 4 r/d 5");
}

#[test]
fn keys_that_do_not_fit_raise_no_alarm() {
    let site = Site::stele(&["--quota-backend-bytes=8000000"]);
    let put = |key: &str| {
        site.etcdctl
            .run_with_input(["put", key], &vec![b'v'; 100_000])
    };
    for number in 0..45 {
        put(&format!("q/{number}")).ok();
    }
    let revision = site.ok("del --prefix q/");
    // The status counts only what is committed to the file.
    site.ok("defrag");
    let warning = format!("Do not compact beyond revision {}", revision - 1);
    for words in ["undelete --prefix q/", "undelete --prefix q/ --apply"] {
        assert!(site.fails(words, "has room for only").contains(&warning));
    }
    assert_eq!(site.ok("get any"), revision);
    assert_eq!(site.run("alarm list").ok(), "");

    while put("filler").code == 0 {}
    let advice = site.fails("undelete q/0 --apply", "database space exceeded");
    assert!(
        advice.contains(&warning) && advice.contains("alarm disarm"),
        "{advice}"
    );
}

/// More keys than a pipe and the batches in flight hold, and than one part of a watch response.
const MANY: usize = 6000;

#[test]
fn survives_an_interruption_and_concurrent_writes() {
    let site = Site::stele(&[]);
    let revision = site.delete_many(MANY);
    let (mut killed, _unread) = site.start_apply();
    killed.kill().unwrap();
    let message = String::from_utf8(killed.wait_with_output().unwrap().stderr).unwrap();
    assert!(
        message.contains(&format!("--rev {revision} --apply")),
        "{message}"
    );

    let (mut child, mut out) = site.start_apply();
    let [written, deleted] = [MANY - 2, MANY - 1].map(many);
    site.ok(&format!(
        "put {written} new; put {deleted} new; del {deleted}"
    ));
    let mut text = String::new();
    out.read_to_string(&mut text).unwrap();
    assert!(child.wait().unwrap().success());
    assert!(text.ends_with(" already restored; 2 left alone.\n"));
    let pairs = site.pairs("many/");
    assert_eq!(pairs.matches(" old").count(), MANY - 2);
    assert!(pairs.ends_with(&format!("{written} new")));
}

#[test]
fn a_compaction_during_the_run_leads_to_the_backups() {
    let site = Site::stele(&[]);
    let revision = site.delete_many(MANY);
    let (child, mut out) = site.start_apply();
    site.ok(&format!("compaction {}", site.ok("put later 1")));
    out.read_to_end(&mut Vec::new()).unwrap();
    let output = child.wait_with_output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    let flags = format!("--from {} --to {revision} --prefix=many/", revision - 1);
    assert!(
        !output.status.success() && message.contains(&flags) && message.contains("Stopped after"),
        "{message}"
    );
}

#[test]
fn kubernetes_objects_are_checked() {
    let site = Site::stele(&["--bcrypt-cost=4"]);
    let service = |namespace: &str, name: &str, port: u16| {
        let object = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": namespace},
            "spec": {"ports": [{"nodePort": port}]},
        });
        site.ok(&format!(
            "put /registry/services/specs/{namespace}/{name} {object}"
        ));
    };
    let mut namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    site.ok(&format!("put /registry/namespaces/shop {namespace}"));
    service("shop", "web", 30001);
    service("shop", "admin", 30002);
    site.ok("put /registry/secrets/shop/db k8s:enc:aescbc:v1:old:data");
    namespace["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    let since = site.ok(&format!("put /registry/namespaces/shop {namespace}"));
    site.ok("put /registry/services/specs/shop/plain text; del --prefix /registry/");
    service("default", "blog", 30002);
    site.ok("put /registry/secrets/default/db k8s:enc:aescbc:v1:new:data");

    site.ok("role add shop; role grant-permission shop readwrite /registry/services/specs/shop/ --prefix");
    enable_auth(&site.etcdctl);
    site.run("--user=root:secret user grant-role ann shop").ok();
    let words = "--user=ann:secret undelete --prefix /registry/services/specs/shop/ --apply";
    site.fails(
        words,
        "without reading the prefix \"/registry/services/specs/\"",
    );
    site.run("--user=root:secret auth disable").ok();
    assert_eq!(site.pairs("/registry/services/specs/shop/"), "");

    let warning = site.run("undelete /registry/namespaces/shop").err();
    assert!(
        warning.contains(&format!("with --since {since},")),
        "{warning}"
    );
    let words = format!("undelete --prefix /registry/ --since {since}");
    let applied = site.paste(&site.run(&words).ok());
    assert!(applied.contains("shop/admin\": node port 30002 now belongs to default/blog"));
    assert!(
        applied.contains("shop/db\": encrypted with provider aescbc, key old, which is no longer")
    );
    assert!(
        applied.ends_with("Restored 3 keys; 2 left alone.\n"),
        "{applied}"
    );
    assert!(
        !site
            .pairs("/registry/namespaces/")
            .contains("deletionTimestamp")
    );

    let forced = site.run(&format!("{words} --force --apply"));
    assert!(
        forced
            .err()
            .contains("Warning: check /registry/services/specs/shop/admin")
    );
    assert!(
        forced
            .ok()
            .ends_with("Restored 2 keys; 3 already restored.\n")
    );
}
