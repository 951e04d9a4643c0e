//! Input that etcd's client drops silently, and secrets that it prints.

use testkit::{Server, own};

#[test]
fn txn_rejects_text_that_it_would_ignore() {
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(own::etcdctl());
    for (input, want) in [
        (
            "\nput a {\"x\": 1}\n\n\n",
            "put a {\"x\": 1} (line 2: too many arguments",
        ),
        ("\n\nget a b c\n\n", "get a b c (line 3: too many arguments"),
        ("\nput a \"b\n\n\n", "(line 2: missing closing quote)"),
        (
            "mod(\"a\") = \"0\" && mod(\"b\") = \"7\"\n\nput a 1\n\n\n",
            "(line 1: unexpected text after the value",
        ),
        ("\nput a 1\n\n\n\nput a 2\n", "put a 2 (line 6: text after"),
        ("\nput a 1\n", "Error: EOF"),
    ] {
        let output = client.run_with_input(["txn"], input.as_bytes());
        assert_eq!(output.code, 3, "{input:?}");
        assert!(output.err().contains(want), "{}", output.err());
    }
    assert_eq!(client.run(["put", "a", "two", "words"]).code, 128);
    assert_eq!(client.ok(&["get", "a"]), "");
}

#[test]
fn txn_accepts_a_missing_last_empty_line() {
    let server = Server::fresh(own::etcd());
    let client = server.etcdctl(own::etcdctl());
    for (input, want) in [
        ("\nput a 1\n\n", "1"),
        ("mod(\"a\") = \"0\"\n\n\nput a 2\n", "2"),
        ("mod(\"a\") = \"0\"\n\n\nput a 3", "3"),
        ("\nput a 4\n\n\n \n\n", "4"),
    ] {
        client.run_with_input(["txn"], input.as_bytes()).ok();
        assert_eq!(client.ok(&["get", "a"]), format!("a\n{want}\n"));
    }
}

#[test]
fn a_password_on_standard_input_is_the_whole_line() {
    let server = Server::builder(own::etcd()).arg("--bcrypt-cost=4");
    let server = server.start().unwrap();
    let client = server.etcdctl(own::etcdctl());
    let user = |verb, name, input: &str| {
        let args = ["user", verb, name, "--interactive=false"];
        client.run_with_input(args, input.as_bytes())
    };
    user("add", "root", "correct horse battery\r\n").ok();
    user("add", "empty", "\n").ok();
    assert_eq!(user("add", "missing", "").code, 128);
    assert_eq!(user("passwd", "root", "").code, 128);
    assert_eq!(client.run(["--user=root", "get", "a"]).code, 128);
    assert_eq!(client.ok(&["user", "list"]), "empty\nroot\n");
    client.ok(&["auth", "enable"]);
    client.ok(&["--user=root:correct horse battery", "get", "a"]);
    assert_ne!(client.run(["--user=root:correct", "get", "a"]).code, 0);
}

#[test]
fn passwords_and_tokens_are_not_printed() {
    let server = Server::fresh(own::etcd());
    for (name, value) in [
        ("ETCDCTL_USERNAME", "root:swordfish"),
        ("ETCDCTL_USER", "root:swordfish"),
        ("ETCDCTL_PASSWORD", "swordfish"),
        ("ETCDCTL_AUTH_JWT_TOKEN", "swordfish"),
    ] {
        let mut client = server.etcdctl(own::etcdctl());
        client.env.push((name.to_owned(), value.to_owned()));
        let err = client.run(["--debug", "get", "a"]).err();
        assert!(!err.contains("swordfish"), "{err}");
        assert!(err.contains("[redacted]"), "{err}");
    }
}
