//! Command lines and clients of releases before 3.7.

use testkit::interop::{self, Version};
use testkit::{Server, need, own, web};

const REMOVED: &str = "option was removed in etcd 3.7";

/// Every flag in the help of an old release must be known, as a current or as a removed option.
#[test]
fn every_flag_of_3_5_and_3_6_is_accepted() {
    for version in [Version::V35, Version::V36] {
        let run = |binary, args: &[&str]| {
            let output = std::process::Command::new(binary)
                .args(args)
                .output()
                .unwrap();
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
        };
        let help = run(need!(interop::etcd(version)), &["--help"]);
        let flags = help
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        let flags: Vec<&str> = flags.filter(|word| word.starts_with("--")).collect();
        assert!(flags.len() > 80, "{help}");
        for flag in flags {
            let output = run(own::etcd(), &[&format!("{flag}="), "--version"]);
            assert!(!output.contains("not defined"), "{flag}: {output}");
        }
    }
}

#[test]
fn member_of_3_5_is_swapped_with_its_flags_unchanged() {
    let old = need!(interop::etcd(Version::V35));
    let flags = [
        "--experimental-initial-corrupt-check=true",
        "--experimental-watch-progress-notify-interval=5s",
        "--enable-v2=false",
    ];
    let mut server = Server::builder(old).args(&flags).start().unwrap();
    let etcdctl = server.etcdctl(own::etcdctl());
    assert_eq!(etcdctl.run(["put", "k", "v"]).code, 0);
    server.stop();
    server.restart_as(own::etcd()).unwrap();
    assert_eq!(etcdctl.run(["get", "k"]).out(), "k\nv\n");
    let log = server.wait_for_log("--watch-progress-notify-interval");
    assert_eq!(log.matches(REMOVED).count(), flags.len(), "{log}");
    let metrics = web::get(&server.endpoint(), "/metrics").text();
    assert!(metrics.contains(r#"{name="InitialCorruptCheck",stage="ALPHA"} 1"#));
}

#[test]
fn first_v2_request_logs_what_to_do() {
    let mut server = Server::fresh(own::etcd());
    for path in ["/v2/keys/service/leader", "/v2/machines"] {
        assert_eq!(web::get(&server.endpoint(), path).status, 404);
    }
    server.stop();
    let log = server.log();
    assert_eq!(log.matches("request for the v2 API").count(), 1, "{log}");
    assert!(log.contains("etcd3:"), "{log}");
}
