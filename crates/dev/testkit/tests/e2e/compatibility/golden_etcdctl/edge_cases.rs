//! Edge cases of command lines: empty, ambiguous or duplicated arguments and environment variables.

use std::path::Path;
use std::process::Command;

use testkit::{Version, interop, need, own};

const LINES: &str = "
put a 1
put b 2
put c 3
del a c
get '' --prefix
put a 1
txn <<END

del a c
get '' --prefix


END
get '' --prefix
lease timetolive 0x1234
lease revoke 0x1234
lease keep-alive 0x1234 --once
put a 1 --lease=0x1234
lock l ''
watch a --rev=1 -- ''
__complete
lease timetolive -- -1
lease keep-alive -- -12
lease revoke -- -1
member remove 0x1234
member promote 0x1234
member update 0x1234 --peer-urls=http://127.0.0.1:1
move-leader 0x1234
env ETCDCTL_WRITE_OUT= get c
env ETCDCTL_WRITE_OUT= get c -w json
env ETCDCTL_HEX= get c --hex
env ETCDCTL_USER= get c --user=u:p
env ETCDCTL_COMMAND_TIMEOUT= get c --command-timeout=9s
env ETCDCTL_CACERT= get c
env ETCDCTL_ENDPOINTS= get c
env ETCDCTL_WATCH_KEY= get c
env ETCD_CLIENT_DEBUG=foo get c
env ETCD_CLIENT_DEBUG=1 version
env ETCD_CLIENT_DEBUG=foo endpoint status
env ETCD_CLIENT_DEBUG=foo endpoint health
env ETCD_CLIENT_DEBUG=foo txn foo
env ETCD_CLIENT_DEBUG=true get c
env ETCD_CLIENT_DEBUG=debug endpoint health
env ETCD_CLIENT_DEBUG=error endpoint health --command-timeout=1ns
env ETCD_CLIENT_DEBUG=error get c --command-timeout=1ns
user add root:r
user grant-role root root
user add u:p
auth enable
[simple json] --user=u:p endpoint health
[simple json] --user=u:x endpoint health
[simple json] endpoint health
--user=u:p endpoint status
--user=u:p endpoint hashkv
--user=root:r auth disable
";

#[test]
fn edge_cases_match_etcd() {
    super::assert_same("odd", &need!(interop::etcd(Version::V37)), LINES);
}

#[test]
fn every_binary_warns_about_invalid_client_debug_level() {
    let stderr_of = |binary: &Path, argument: &str| {
        let mut command = Command::new(binary);
        let output = command.env("ETCD_CLIENT_DEBUG", "x").arg(argument).output();
        let text = output.expect("the binary can be run").stderr;
        let text = String::from_utf8(text).expect("the output is UTF-8");
        // Skip the timestamp.
        text.get(20..).unwrap_or_default().to_owned()
    };
    for (ours, real, argument) in [
        (own::etcd(), interop::etcd(Version::V37), "--version"),
        (own::etcdutl(), interop::etcdutl(Version::V37), "version"),
    ] {
        let line = stderr_of(&ours, argument);
        assert_eq!(line, stderr_of(&need!(real), argument));
        assert!(line.starts_with("Invalid value"), "{line}");
    }
}
