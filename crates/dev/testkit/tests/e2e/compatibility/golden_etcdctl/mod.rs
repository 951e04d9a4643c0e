//! Comparison of Stele's `etcdctl` with etcd's. Both run generated command lines, valid and invalid
//! and in every output format, against servers of the same kind.

mod certificates;
mod checks;
mod dead_endpoint;
mod edge_cases;
mod http_proxy;
mod interrupted;
mod mirror;
mod old_commands;
mod old_servers;
mod several_endpoints;
mod snapshot_save;
mod strict_input;
mod watch_resume;

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use testkit::diff::{self, Script, Side};
use testkit::{Server, Skip, Version, interop, need, own, skip, wait};

/// Returns every command line formed from one entry of each list.
fn combine(lists: &[&[&str]]) -> Vec<String> {
    lists.iter().fold(vec![String::new()], |lines, list| {
        let longer = lines
            .iter()
            .flat_map(|line| list.iter().map(move |word| format!("{line}{word} ")));
        longer.collect()
    })
}

const FORMATS: &[&str] = &[
    "",
    "-w json",
    "-w fields",
    "-w protobuf",
    "-w table",
    "--hex",
];

/// Script lines that create keys and some history.
const KEYS: &str = "put a 1\nput a 2\nput b two\nput ab three\nput bin \"\\x01\\xff\"\nput 'c c' \"l1\\nl2\"\ndel b\nput b 4\n";

fn key_value_commands() -> String {
    let mut lines = combine(&[&["get"], &["a", "a c", "'' --prefix", "nothing"], FORMATS]);
    lines.extend(combine(&[
        &["get '' --prefix"],
        &["", "--order=DESCEND", "--order=ascend", "--limit=2"],
        &["", "--sort-by=VERSION", "--sort-by=key", "--sort-by=CREATE"],
        &["", "--keys-only", "--print-value-only", "--rev=3"],
    ]));
    lines.extend(combine(&[&["put x"], &["v", "v --prev-kv"], FORMATS]));
    lines.extend(combine(&[&["del x --prev-kv", "del nothing"], FORMATS]));
    KEYS.to_owned() + &lines.join("\n")
}

const INVALID_COMMANDS: &str = r#"
get
get a --prefix --from-key
get a b --prefix
get a --keys-only --count-only
get a --count-only
get a --count-only -w fields
get a --order=x
get a --sort-by=x
get a --consistency=x
get a --min-mod-rev=5 --max-mod-rev=2
get a --min-create-rev=5 --max-create-rev=2
get a --rev=1000
get a --max-mod-rev=-1
get a --max-create-rev=-1
get a --min-mod-rev=-1
get a --limit=x
get a --limit=0x1_0
get a --limit=99999999999999999999
get a --foo
get a -x
get a -xw json
get a -w
get a --limit
get a ---x
get a --=x
get a --prefix=maybe
get a --prefix=F
get a --stream
get '' --prefix --stream
get ''
get a -wjson
get a -w=json
get a -w foo
get -w foo
put
put a
put a 1 --lease=zz
put a 1 --lease=12345
put a 1 --ignore-value
put nokey --ignore-value
put nokey 1 --ignore-lease
put a -x
put -- -a -1
put '' x
del
del a b c
del a b --range
del a --prefix --from-key
del a b --prefix
del a b --from-key
compaction
compaction abc
compaction 100000
compaction 3
compaction 3
compaction 5 --physical
comp 1 2
get a --rev=2
watch
watch --foo
watch a b --prefix
watch a --
watch a --rev=2
watch a --rev=2 -w json
watch a --rev=2 -w fields
watch b a
watch b b -w json
watch b a -w fields
watch -i <<END
watch a --help
END
watch -i <<END
watch --help
END
txn foo
version
version extra -w foo
ver
foo
gat
- foo
--hex=maybe version
--dial-timeout=5 version
--dial-timeout=abc version
--endpoints='"a' version
--endpoints='a"b' version
--max-recv-bytes=5 --max-request-bytes=10 get a
--cert= get a
--cert=/nonexistent get a
--cert=/nonexistent --key=/nonexistent get a
--cacert=/nonexistent get a
--user=root:x get a
--user=root --password=x get a
--auth-jwt-token=x get a
completion
completion foo
completion bash zsh
help get
help get a
help version
get -h
get -h=3
txn --help
watch --help
put --help
del --help
compaction --help
version -h=false
completion --help
env ETCDCTL_API=3 get a
env ETCDCTL_FOO=1 get a
env ETCDCTL_WRITE_OUT=json get a
env ETCDCTL_WRITE_OUT=json get a -w simple
env ETCDCTL_HEX=maybe get a
env ETCD_CLIENT_DEBUG=debug get a
env ETCD_CLIENT_DEBUG=error get a --rev=1000
env ETCDCTL_DIAL_TIMEOUT=xx get a
env ETCDCTL_HEX=true version
env ETCDCTL_WATCH_RANGE_END=z watch
env ETCDCTL_WATCH_KEY=a watch a
env ETCDCTL_WATCH_KEY=1 get a
options
options x
__complete get --
__complete get -
__complete get --or
__complete get --order ''
__complete get --order=
__complete get -w ''
__complete g
__complete completion ''
__complete foo ''
__complete get ''
"#;

fn transactions() -> String {
    let conditions = [
        "",
        "mod(\"a\") > \"0\"",
        "ver(\"a\") = \"0\"",
        "val(\"a\") != \"1\"",
        "c(\"a\") < \"9\"",
        "mod(\"k\")= \"0\"",
        "mod(\"k\") = 0",
        "foo(\"k\") = \"0\"",
        "mod \"k\"",
        "mod(\"k\") = \"x\"",
        "mod(\"k\" ) = \"0\"",
        "mod(\"\\z\") = \"0\"",
    ];
    let requests = [
        "put a 1",
        "get a",
        "del a",
        "p a b",
        "get '' --prefix",
        "put a \"x\\ny\"",
        "put a 'b c' --prev-kv",
        "put a",
        "put",
        "foo a",
        "get a --foo",
        "get a --hex",
        "put a 1 --lease=zz",
        "put a \"\\z\"",
        "get a b --prefix",
        "put a 1\nput a 2",
    ];
    let mut script = KEYS.to_owned();
    let mut add = |formats: &str, input: &str| {
        // Writing to a string does not fail.
        let _ = writeln!(script, "{formats} txn <<END\n{input}END");
    };
    for condition in conditions {
        let line = if condition.is_empty() {
            String::new()
        } else {
            format!("{condition}\n")
        };
        add("[simple]", &format!("{line}\nput a yes\n\nput a no\n\n"));
    }
    for request in requests {
        add("[simple json fields]", &format!("\n{request}\n\n\n"));
    }
    add("[simple]", "");
    add("[simple]", "\n");
    script
}

/// Runs a script with both clients, each against its own server, and asserts equal output.
fn assert_same(name: &str, etcd: &Path, lines: &str) {
    let script = Script::parse(name, lines).expect("the script parses");
    let theirs = need!(Side::with_real_tools(etcd));
    let ours = need!(Side::with_own_client(etcd));
    let differences = diff::run(&script, &ours, &theirs);
    assert!(differences.is_empty(), "{}", diff::report(&differences));
}

#[test]
fn key_value_commands_print_the_same() {
    assert_same(
        "keys",
        &need!(interop::etcd(Version::V37)),
        &key_value_commands(),
    );
}

#[test]
fn invalid_command_lines_are_rejected_like_etcd() {
    let lines = format!("{KEYS}{INVALID_COMMANDS}");
    assert_same("wrong", &need!(interop::etcd(Version::V37)), &lines);
}

#[test]
fn txn_parsing_matches_etcd() {
    assert_same("txn", &own::etcd(), &transactions());
}

/// Waits until a terminal has echo turned off. The file `name` contains the terminal's path.
fn wait_for_echo_off(name: &Path) {
    let hidden = || {
        let terminal = std::fs::read_to_string(name).ok()?;
        let mut stty = Command::new("stty");
        let modes = stty.args(["-F", terminal.trim(), "-a"]).output().ok()?;
        let modes = String::from_utf8_lossy(&modes.stdout).into_owned();
        let mut modes = modes.split_whitespace();
        modes.any(|mode| mode == "-echo").then_some(())
    };
    wait::until(wait::TIMEOUT, hidden).expect("echo is turned off");
}

/// Runs a client in a terminal provided by `script` and returns what it displays. `dialogue` has
/// pairs of a prompt and the input to type once it appears.
fn on_terminal(client: &Path, line: &str, dialogue: &[(&str, &str)]) -> String {
    let name = tempfile::NamedTempFile::new().expect("the temporary directory is writable");
    let name = name.path();
    // Do not hang if a prompt never appears.
    let limited = format!("timeout --foreground 60 {} {line}", client.display());
    // Ctrl-C also reaches the shell, which must survive it to run the commands after the client.
    let commands = format!("trap : INT; tty >{}; {limited}", name.display());
    let mut child = Command::new("script")
        .args(["-qefc", &commands, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("script can be started");
    let mut stdin = child.stdin.take().expect("standard input is piped");
    let mut stdout = child.stdout.take().expect("standard output is piped");
    let mut shown = Vec::new();
    let mut buffer = [0; 4096];
    let mut dialogue = dialogue.iter().peekable();
    // Input without a prompt is typed immediately.
    while let Some((_, line)) = dialogue.next_if(|(prompt, _)| prompt.is_empty()) {
        writeln!(stdin, "{line}").expect("the terminal is open");
    }
    let mut seen = 0;
    while let Ok(count @ 1..) = stdout.read(&mut buffer) {
        shown.extend_from_slice(&buffer[..count]);
        let text = String::from_utf8_lossy(&shown).into_owned();
        while let Some((prompt, input)) = dialogue.peek()
            && let Some(at) = text[seen..].find(prompt)
        {
            let end = seen + at + prompt.len();
            if prompt.to_lowercase().contains("password") {
                // etcd's client prints the prompt before it turns echo off.
                wait_for_echo_off(name);
            } else if !text[end..].contains('\n') {
                // The echo would appear in the middle of the line.
                break;
            }
            seen = end;
            // No newline after Ctrl-C or Ctrl-D: the client could read it first.
            let enter = if matches!(*input, "\x03" | "\x04") {
                ""
            } else {
                "\n"
            };
            write!(stdin, "{input}{enter}").expect("the terminal is open");
            dialogue.next();
        }
    }
    child.wait().expect("script exits");
    // Log lines contain timestamps, and the position of echoed input varies.
    let text = String::from_utf8_lossy(&shown).replace('\r', "");
    let lines = text
        .lines()
        .filter(|line| !line.starts_with('{') && !line.trim().is_empty());
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn password_prompt_hides_its_input_without_stty() {
    if Command::new("script").arg("--version").output().is_err() {
        return skip::skipped(&Skip::new("`script` (util-linux) is missing"));
    }
    let server = Server::fresh(own::etcd());
    let client = own::etcdctl();
    let endpoint = server.endpoint();
    let line = format!(
        "PATH=/none {} --endpoints={endpoint} user add w",
        client.display()
    );
    let dialogue = [
        ("Password of w: ", "secret"),
        ("password of w again for confirmation: ", "other secret"),
    ];
    let shown = on_terminal(Path::new("env"), &line, &dialogue);
    assert!(
        shown.contains("different") && !shown.contains("secret"),
        "{shown}"
    );
}

#[test]
fn terminal_prompts_match_etcd() {
    if Command::new("script").arg("--version").output().is_err() {
        return skip::skipped(&Skip::new("`script` (util-linux) is missing"));
    }
    let real = need!(interop::etcdctl(Version::V37));
    let server = Server::fresh(need!(interop::etcd(Version::V37)));
    let control = server.etcdctl(&real);
    control.ok(&["put", "a", "1"]);
    let endpoint = format!("--endpoints={}", server.endpoint());
    let transaction = [
        ("compares:", "mod(\"a\") > \"0\"\n"),
        ("success requests (get, put, del):", "get a\n"),
        ("failure requests (get, put, del):", ""),
    ];
    let compare = |line: &str, dialogue: &[(&str, &str)], want: &str| {
        let line = format!("{endpoint} {line}");
        let shown = on_terminal(&own::etcdctl(), &line, dialogue);
        assert_eq!(shown, on_terminal(&real, &line, dialogue), "{line}");
        assert!(shown.contains(want), "{shown}");
    };
    compare("txn -i", &transaction, "SUCCESS");
    let first = "Password of w: ";
    let again = "Type password of w again for confirmation: ";
    let matching = [(first, "secret"), (again, "secret")];
    compare("user add w", &[(first, "a"), (again, "b")], "different");
    compare("user add w", &[(first, "")], "password");
    // End of input.
    compare("user add w", &[(first, "\x04")], "password");
    compare("txn -i", &[("compares:", "\x04")], "EOF");
    // After Ctrl-C, echo is restored.
    let interrupted = "user add w; echo code $?; stty -a | grep -ow -e '-*echo'";
    compare(interrupted, &[(first, "\x03")], "code 255\necho");
    // Delete the user in between, so that each client creates it.
    for client in [&own::etcdctl(), &real] {
        let line = format!("{endpoint} user add w");
        let shown = on_terminal(client, &line, &matching);
        assert!(shown.contains("User w created"), "{shown}");
        assert!(!shown.contains("secret"), "{shown}");
        control.ok(&["user", "delete", "w"]);
    }
    control.ok(&["user", "add", "w:old"]);
    compare("user passwd w", &matching, "Password updated");
    compare("--user=w get a", &[("Password: ", "secret")], "1");
    let watch = [
        ("", "watch a --rev=2"),
        ("PUT\r\na\r\n1", "progress"),
        ("progress notify", "\x04"),
    ];
    compare("watch -i", &watch, "PUT");
}

/// Invalid uses of the administrative commands.
const INVALID_ADMIN_COMMANDS: &str = r#"
lease
lease --help
lease gr
lease grant -5
lease grant -- -5
@capture L "lease " " granted"
lease grant 1 2
lease revoke zz
lease timetolive
lease keep-alive
lease list x
lease list -w table
lease grant 10 -w foo
member
member --help
member add --help
member list --help
member add a http://x
member add a b
member update
member update zz
member update 1
member update 1 --peer-urls=foo
member add a --peer-urls=http://x
member remove
member promote
member list x
[table fields] member remove 1
endpoint hashkv --help
endpoint health x --cluster
[simple json fields table protobuf] endpoint hashkv --rev=1
[simple json table] endpoint hashkv --rev=100
[simple json table protobuf] endpoint status --cluster
endpoint heal
alarm
alarm list x
alarm disarm x
[simple json fields protobuf table] alarm disarm
defrag --cluster
defrag --data-dir=x
defrag --help
move-leader
move-leader 1 2
move-leader --help
downgrade
downgrade validate
downgrade validate ''
downgrade validate 3.6 x
downgrade enable
downgrade cancel x
[fields table protobuf] downgrade cancel
snapshot
snapshot --help
snapshot save
snapshot save a b
snapshot save /nonexistent/a
auth
auth enable x
auth disable x
auth status x
[simple json protobuf fields table] auth status
auth enable
user
user --help
user add
user add --help
user add :x
user add u --interactive=false <<END

END
user add u --interactive=false <<END
  secret more
END
user add v <<END
one
two
END
user add v <<END
one
one
END
user add w
user passwd
user passwd u <<END

END
user delete
user get
user get u --detail -w json
[fields table] user get u
user list x
user grant-role u
user revoke-role u
user revoke-role u r
role
role --help
role add
role add r
role grant-permission r
role grant-permission r foo x
role grant-permission r read
role grant-permission r read a b --prefix
role grant-permission r read a b --from-key
role grant-permission r read a --from-key --prefix
role grant-permission r read '' --from-key --prefix
role grant-permission r READ ''
role grant-permission r read '' --prefix
role grant-permission r write k --from-key
role grant-permission r readWrite a b
[simple json fields protobuf table] role get r
role get root
role revoke-permission r
role revoke-permission r a b
role revoke-permission r k --from-key
role revoke-permission r '' --prefix
role revoke-permission r x
role revoke-permission r x --prefix --from-key
role delete
role list x
lock
lock --help
lock l --ttl=x
lock l --ttl=0 -- true
lock l --ttl=-5 -- true
lock l nonexistent-program
lock l -- sh -c 'echo $ETCD_LOCK_REV'
lock l -- sh -c 'kill -9 $$'
elect
elect a b c
elect a
elect a b -l
elect --help
make-mirror
make-mirror --help
make-mirror x y
make-mirror 127.0.0.1:1 --dest-prefix=a --no-dest-prefix
check
check perf --load=x
check datascale --load=x
check perf --help
check datascale --help
put /etcdctl-check-perf/a 1
put /etcdctl-check-datascale/a 1
check perf
check datascale
"#;

#[test]
fn invalid_admin_commands_are_rejected_like_etcd() {
    let etcd = need!(interop::etcd(Version::V37));
    // `--cluster` connects to the advertised URL. It must be the same on both sides, and must not
    // lead to an etcd that runs on this machine.
    let unused = testkit::ports::Port::reserve();
    let flag = format!(
        "--advertise-client-urls=http://127.0.0.1:{}",
        unused.number()
    );
    let lines = format!("@server {flag}\n{INVALID_ADMIN_COMMANDS}");
    assert_same("care", &etcd, &lines);
}

/// Reads a script from `scripts/`.
fn script(name: &str) -> String {
    let path = testkit::cache::workspace().join(format!("crates/dev/testkit/scripts/{name}.txt"));
    std::fs::read_to_string(path).expect("the script exists")
}

/// Runs a script from `scripts/` with Stele's client and server and with etcd's, and asserts equal
/// output.
fn same_script(name: &str) {
    let script = Script::parse(name, &script(name)).expect("the script parses");
    let theirs = need!(Side::real());
    let ours = need!(Side::with_own_client(own::etcd()));
    let differences = diff::run(&script, &ours, &theirs);
    assert!(differences.is_empty(), "{}", diff::report(&differences));
}

macro_rules! scripts {
    ($($test:ident: $name:literal;)*) => {
        $(
            #[test]
            fn $test() {
                same_script($name);
            }
        )*
    };
}

scripts! {
    keys: "kv";
    transactions_of_the_script: "txn";
    watches: "watch";
    leases: "lease";
    compactions: "compaction";
    quotas: "quota";
    maintenance: "maintenance";
    members: "members";
    downgrades: "downgrade";
    users_and_roles: "auth";
    locks_and_elections: "concurrency";
}
