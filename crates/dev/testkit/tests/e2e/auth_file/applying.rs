//! `etcdctl auth apply` and `auth export`, against Stele and etcd.

use std::path::PathBuf;

use testkit::{Server, Version, interop, need, own};

use super::{FAST_HASHES, Files, ROOT, assert_fails, run, status};

fn apply(server: &Server, files: &Files, flags: &[&str]) -> String {
    run(
        server,
        &[&[ROOT, "auth", "apply", &files.path()], flags].concat(),
    )
    .ok()
}

fn start(binary: PathBuf, files: &Files) -> Server {
    let server = Server::builder(binary).arg(FAST_HASHES).start().unwrap();
    apply(&server, files, &[]);
    // This abbreviation is older than `export`.
    assert_eq!(
        run(&server, &["auth", "e"]).ok(),
        "Authentication Enabled\n"
    );
    server
}

#[test]
fn apply_writes_only_differences_and_deletes_users_and_roles_only_on_request() {
    let ann = Files::with_user("ann");
    let bob = Files::with_user("bob");
    let server = start(own::etcd(), &ann);
    let before = status(&server);
    assert_eq!(apply(&server, &ann, &["--prune"]), "No changes\n");
    assert!(apply(&server, &bob, &["--prune", "--dry-run"]).ends_with("to make: 6\n"));
    assert_fails(
        &run(&server, &["--user=ann:other", "auth", "apply", &bob.path()]),
        "permission denied",
    );
    for (user, problem) in [
        ("{name: new}", "is new"),
        ("{name: root}", "cannot lose the role root"),
        (
            "{name: ann, no-password: true}",
            "was created with a password",
        ),
    ] {
        let bad = Files::new(format!("roles: [{{name: r}}]\nusers: [{user}]"));
        assert_fails(
            &run(&server, &[ROOT, "auth", "apply", &bad.path()]),
            problem,
        );
    }
    assert_eq!(status(&server), before);

    assert!(apply(&server, &bob, &[]).contains("skipped without --prune: delete user \"ann\""));
    run(&server, &["--user=ann:other", "put", "ann/k", "v"]).ok();
    run(&server, &["--user=bob:other", "put", "bob/k", "v"]).ok();

    // Root changes its own password.
    let only_root = Files::new("users: [{name: root, password-file: other, roles: [root]}]");
    apply(&server, &only_root, &["--prune"]);
    assert_eq!(
        run(&server, &["--user=root:other", "auth", "export"]).ok(),
        "users:\n  - name: \"root\"\n    roles: [\"root\"]\nroles: []\n"
    );
}

#[test]
fn caller_can_change_its_password_and_give_up_the_root_role() {
    let with_ann = |fields: &str| {
        Files::new(format!(
            "users: [{{name: root, password-file: secret, roles: [root]}}, {{name: ann, {fields}}}]"
        ))
    };
    let server = start(
        own::etcd(),
        &with_ann("password-file: secret, roles: [root]"),
    );
    let new = with_ann("password-file: other");
    run(
        &server,
        &["--user=ann:secret", "auth", "apply", "--prune", &new.path()],
    )
    .ok();
    assert_eq!(apply(&server, &new, &["--prune"]), "No changes\n");
}

#[test]
fn old_password_ends_between_the_old_and_the_new_access() {
    let files = Files::with_user("ann");
    let server = start(own::etcd(), &files);
    let old = std::fs::read_to_string(files.path()).unwrap();
    let new = Files::new(old.replace("other", "secret").replace("ann/", "new/"));
    let output = apply(&server, &new, &["--prune"]);
    let verbs: Vec<_> = output
        .lines()
        .filter_map(|it| it.split(' ').next())
        .collect();
    assert_eq!(verbs, ["revoke", "change", "grant", "Changes"]);
}

#[test]
fn no_password_is_rejected_where_it_would_be_an_empty_password() {
    let server = Server::builder(need!(interop::etcd(Version::V33)))
        .start()
        .unwrap();
    let files = Files::new("users: [{name: ann, no-password: true}]");
    assert_fails(
        &run(&server, &["auth", "apply", &files.path()]),
        "needs etcd 3.4",
    );
    assert_eq!(run(&server, &["user", "list"]).ok(), "");
}

/// Every kind of range, and names that need quoting, as `auth export` prints them.
const EXPORTED: &str = r#"users:
  - name: "a: \"b\" #\n\x1b\u2028é"
    no-password: true
    roles: ["007", "null"]
  - name: "root"
    roles: ["root"]
roles:
  - name: "007"
    permissions: []
  - name: "null"
    permissions:
      - {access: read, prefix: ""}
      - {access: write, key: "a"}
      - {access: readwrite, prefix: "a"}
      - {access: read, key: "a", range-end: "c\x00"}
      - {access: write, from-key: "~"}
      - {access: read, prefix: "/gA=", base64: true}
"#;

fn export_round_trips(binary: PathBuf) {
    let root = "name: \"root\"\n";
    let files = Files::new(EXPORTED.replace(root, &format!("{root}    password-file: secret\n")));
    let server = start(binary, &files);
    let export = || run(&server, &[ROOT, "auth", "export"]).ok();
    assert_eq!(export(), EXPORTED);
    assert_eq!(
        apply(&server, &Files::new(EXPORTED), &["--prune"]),
        "No changes\n"
    );

    // A plain grant would leave the write access, because another range starts at the same key.
    let narrowed = EXPORTED.replace("readwrite", "read");
    apply(&server, &Files::new(&narrowed), &[]);
    assert_eq!(export(), narrowed);

    let pruned = narrowed
        .replace("\"007\", ", "")
        .replace("      - {access: write, key: \"a\"}\n", "");
    apply(&server, &Files::new(&pruned), &[]);
    assert_eq!(export(), pruned);
}

/// Before authentication is enabled, each user has another kind of login than the file gives it.
fn leaves_no_old_access_while_auth_is_off(binary: PathBuf) {
    let server = Server::builder(binary).arg(FAST_HASHES).start().unwrap();
    let old = Files::new(
        "users:
- {name: root, password-file: other, roles: [root]}
- {name: gains, no-password: true, roles: [root]}
- {name: kept, password-file: other, roles: [r]}
- {name: loses, password-file: other, roles: [r]}
- {name: unnamed, password-file: other, roles: [r]}
roles: [{name: r, permissions: [{access: read, key: a}, {access: read, key: b}]}]",
    );
    let new = Files::new(
        "users:
- {name: root, password-file: secret, roles: [root]}
- {name: gains, password-file: secret, roles: [r]}
- {name: kept}
- {name: loses, no-password: true, roles: [r]}
roles: [{name: r, permissions: [{access: read, key: a}]}]",
    );
    apply(&server, &old, &[]);
    let export = Files::new(run(&server, &["auth", "export"]).ok());
    assert_eq!(apply(&server, &export, &["--prune"]), "No changes\n");
    apply(&server, &new, &[]);
    run(&server, &["auth", "enable"]).ok();

    let get = |login: &str, key: &str| run(&server, &["--user", login, "get", key]);
    assert_fails(&get("root:other", "a"), "authentication failed");
    assert_ne!(get("loses:other", "a").code, 0);
    assert_fails(&get("kept:other", "a"), "permission denied");
    for login in ["gains:secret", "unnamed:other"] {
        get(login, "a").ok();
        assert_fails(&get(login, "b"), "permission denied");
    }
    assert!(apply(&server, &new, &[]).ends_with("No changes\n"));
}

#[test]
fn apply_leaves_no_old_access_while_auth_is_off() {
    leaves_no_old_access_while_auth_is_off(own::etcd());
}

#[test]
fn apply_leaves_no_old_access_in_etcd_while_auth_is_off() {
    leaves_no_old_access_while_auth_is_off(need!(interop::etcd(Version::V37)));
}

#[test]
fn export_prints_what_was_applied() {
    export_round_trips(own::etcd());
}

#[test]
fn export_prints_what_was_applied_to_etcd() {
    export_round_trips(need!(interop::etcd(Version::V37)));
}
