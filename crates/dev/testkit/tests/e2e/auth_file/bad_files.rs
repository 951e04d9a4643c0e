//! A bad file gets an error with its line, before anything changes.

use testkit::{Server, own, wait};

use super::{FAST_HASHES, Files, ROOT, assert_fails, retry, run, status};

const BAD_USERS: &[(&str, &str)] = &[
    ("{name: b, password: hunter2}", "unknown field `password`"),
    ("{name: b, password:hunter2}", "needs a space"),
    ("{name: b, name: c}", "duplicate"),
    ("{name: b, roles: ]}", ""),
    ("{name: a}", "listed twice"),
    ("{name: ''}", "a name must have"),
    ("{name: stele-initial-auth}", "reserved"),
    ("{name: b}", "needs password-file or no-password"),
    ("{name: b, roles: [typo]}", "not defined"),
    (
        "{name: b, password-file: secret, no-password: true}",
        "excludes",
    ),
    ("{name: b, password-file: missing}", "os error 2"),
    ("{name: b, password-file: blank}", "is empty"),
    ("{name: b, password-file: mark}", "is empty"),
    ("{name: b, password-file: spaces}", "is empty"),
    ("{name: b, password-file: zeroed}", "zero bytes"),
    ("{name: b, password-file: torn}", "zero bytes"),
    ("{name: b, password-file: }", "password-file has no value"),
    ("{name: b, password-file: ''}", "password-file has no value"),
    ("{name: b, no-password: }", "no-password has no value"),
    (
        "{name: b, no-password: true, roles: }",
        "roles has no value",
    ),
    ("{name: b, password-file: long}", "exceeds 72 bytes"),
    ("{name: b, password-file: auth.yaml}", "more than one line"),
    ("{name: b, password-file: /dev/zero}", "too large"),
];

const BAD_PERMISSIONS: &[(&str, &str)] = &[
    ("{access: all, key: b}", "unknown variant"),
    ("{key: b}", "missing field `access`"),
    ("{access: read}", "expected one of"),
    ("{access: read, prefix: }", "prefix has no value"),
    (
        "{access: read, key: b, range-end: }",
        "range-end has no value",
    ),
    ("{access: read, key: b, prefix: true}", "expected one of"),
    ("{access: read, key: ''}", "empty"),
    ("{access: read, key: b, range-end: a}", "greater"),
    ("{access: read, key: '?', base64: true}", "invalid base64"),
    ("{access: write, key: a}", "twice"),
];

#[test]
fn apply_names_the_line_and_changes_nothing() {
    let server = Server::fresh(own::etcd());
    let before = status(&server);
    let check = |content: &[u8], line: u32, problem: &str| {
        let files = Files::new(content);
        files.write("blank", "\n");
        files.write("mark", "\u{feff}\r\n");
        files.write("spaces", " \u{200b}\n");
        files.write("zeroed", [0; 4096]);
        files.write("torn", "hunter2\0\0\0\n");
        files.write("long", "hunter2".repeat(11));
        let output = run(&server, &["auth", "apply", "--prune", &files.path()]);
        assert_fails(&output, &format!("auth.yaml: line {line}: "));
        assert_fails(&output, problem);
        assert!(!output.err().contains("hunter2"));
    };
    for (user, problem) in BAD_USERS {
        check(
            format!("users:\n- {{name: a, no-password: true}}\n- {user}\n").as_bytes(),
            3,
            problem,
        );
    }
    for (permission, problem) in BAD_PERMISSIONS {
        let role = "roles:\n- name: r\n  permissions:\n  - {access: read, key: a}";
        check(format!("{role}\n  - {permission}\n").as_bytes(), 5, problem);
    }
    check(b"users:\n- name: \xff\n", 2, "invalid UTF-8");
    check(
        b"roles:\n- name: r\n  permissions:\n",
        2,
        "permissions has no value",
    );
    check(b"users:\nroles: []\n", 1, "users has no value");
    check(b"hunter2", 1, "");
    check(b"", 1, "");
    assert_eq!(status(&server), before);
}

#[test]
fn a_new_member_exits_before_it_creates_data() {
    for root in [
        "{name: root, no-password: true}",
        "{name: root, roles: [root]}",
        "{name: root, password: hunter2}",
        "{name: root, password-file: zeroed, roles: [root]}",
    ] {
        let files = Files::new(format!("users:\n- {root}\n"));
        files.write("zeroed", [0; 8]);
        let mut server = Server::builder(own::etcd()).arg(files.flag()).spawn();
        assert_eq!(server.wait_exit(wait::TIMEOUT).unwrap().code(), Some(1));
        let log = server.log();
        assert!(
            log.contains("auth.yaml: line 2: ") && !log.contains("hunter2"),
            "{log}"
        );
        assert!(!server.data_dir().join("member").exists());
    }
}

#[test]
fn only_empty_quotes_grant_all_keys() {
    let server = Server::fresh(own::etcd());
    let plan = |range: &str| {
        let files = Files::new(format!(
            "\u{feff}roles:\n- name: é\n  permissions: &shared\n  - {range}\n    \"access\": read\n\
             - {{name: b, permissions: *shared}}\n"
        ));
        run(&server, &["auth", "apply", "--dry-run", &files.path()])
    };
    for field in ["prefix", "from-key"] {
        for value in [
            "!", "! # ''", "!!str", "!!binary", "!a/", "&a/", "|", ">", "|-", "#a/",
        ] {
            assert_fails(&plan(&format!("{field}: {value}")), "auth.yaml: line ");
        }
        for value in ["''", "\"\"", "&all ''", "!!str ''"] {
            let output = plan(&format!("{field}: {value}")).ok();
            assert!(output.contains("prefix: \"\""), "{output}");
        }
    }
    plan("<<: {prefix: ''}").ok();
}

#[test]
fn a_byte_order_mark_is_no_part_of_a_password() {
    let utf16 = |text: &str| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let files = Files::new(utf16(
        "users:\r\n- {name: root, password-file: secret, roles: [root]}\r\n\
         - {name: b, password-file: other}\r\n",
    ));
    files.write("secret", "\u{feff}secret\r\n");
    files.write("other", utf16("other\r\n"));
    let server = Server::builder(own::etcd()).args(&[&files.flag(), FAST_HASHES]);
    let server = server.start().unwrap();
    retry(&server, &["--user=b:other", "user", "get", "b"]);
    let applied = retry(&server, &[ROOT, "auth", "apply", &files.path()]);
    assert_eq!(applied, "No changes\n");
}

#[test]
fn a_member_starts_with_a_likely_mistake_and_names_it() {
    let files = Files::new(
        "users:
- {name: root, password-file: secret, roles: [root]}
- {name: b, password-file: spaced}
- {name: c, password-file: pasted}",
    );
    files.write("pasted", "\u{200b}hunter2");
    files.write("spaced", "hunter2 \r\n");
    let server = Server::builder(own::etcd()).args(&[&files.flag(), FAST_HASHES]);
    let server = server.start().unwrap();
    for problem in ["white space", "invisible"] {
        server.wait_for_log(problem);
    }
    assert!(!server.log().contains("hunter2"));
    retry(&server, &["--user=b:hunter2 ", "user", "get", "b"]);
}
