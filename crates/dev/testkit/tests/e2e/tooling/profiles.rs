//! Profiles that `go tool pprof` can open, and the flags that enable the debug pages.

use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::interop::{self, Version};
use testkit::{Server, Skip, cache, need, own, third_party, web};

/// Builds the program behind `go tool pprof`. `go tool` would build it with other flags than
/// `interop/build.sh`, and so compile the standard library again.
fn pprof() -> Result<PathBuf, Skip> {
    let home = cache::dir("pprof");
    let mut build = third_party::go_build(&home);
    third_party::prepare(build.args(["-o", "pprof", "cmd/pprof"]))?;
    Ok(home.join("pprof"))
}

/// Opens a server's profile with `pprof -top` and returns the output.
fn top(pprof: &Path, server: &Server, path: &str) -> String {
    let url = format!("{}/debug/pprof/{path}", server.url());
    let output = Command::new(pprof)
        .args(["-top", &url])
        .env("PPROF_TMPDIR", server.home())
        .output()
        .expect("pprof runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}{errors}");
    text
}

#[test]
fn profiles_open_in_pprof() {
    let pprof = need!(pprof());
    let etcdctl = need!(interop::etcdctl(Version::V37));
    let server = Server::builder(own::etcd())
        .arg("--enable-pprof")
        .start()
        .unwrap();
    let ctl = server.etcdctl(etcdctl);
    let busy = std::thread::spawn(move || {
        for count in 0..100 {
            ctl.ok(&["put", &format!("k{count}"), "v"]);
        }
    });
    let cpu = top(&pprof, &server, "profile?seconds=1");
    busy.join().unwrap();
    assert!(cpu.contains("Type: cpu"), "{cpu}");
    assert!(cpu.contains("flat%"), "{cpu}");
    let heap = top(&pprof, &server, "heap");
    assert!(
        heap.contains("Type: inuse_space") && heap.contains("heap"),
        "{heap}"
    );
    let threads = top(&pprof, &server, "threadcreate");
    assert!(
        threads.contains("consensus") && threads.contains("apply"),
        "{threads}"
    );
}

/// Requests a page and returns its status and the headers that tools depend on.
fn fetch(server: &Server, path: &str) -> String {
    let response = web::get(&server.endpoint(), path);
    let headers = [
        "content-type",
        "content-disposition",
        "location",
        "x-go-pprof",
    ];
    let headers = headers.map(|name| response.header(name).unwrap_or_default().to_owned());
    format!("{path} {} {headers:?}", response.status)
}

#[test]
fn debug_pages_match_etcd() {
    let real = need!(interop::etcd(Version::V37));
    for (args, paths) in [
        (
            vec![],
            vec![
                "/debug/pprof/",
                "/debug/pprof/heap",
                "/debug/requests",
                "/debug/vars",
                "/debug/",
            ],
        ),
        (
            vec!["--enable-pprof"],
            vec![
                "/debug/pprof/",
                "/debug/pprof",
                "/debug/pprof/heap",
                "/debug/pprof/threadcreate",
                "/debug/pprof/profile?seconds=1",
                "/debug/pprof/cmdline",
                "/debug/pprof/symbol",
                "/debug/pprof/nothing",
                "/debug/requests",
            ],
        ),
        (
            vec!["--log-level=debug"],
            vec!["/debug/pprof/heap", "/debug/requests"],
        ),
    ] {
        let responses = |binary| {
            let server = Server::builder(binary).args(&args).start().unwrap();
            paths
                .iter()
                .map(|path| fetch(&server, path))
                .collect::<Vec<_>>()
        };
        assert_eq!(responses(own::etcd()), responses(real.clone()), "{args:?}");
    }
}

#[test]
fn vars_have_the_same_fields() {
    let real = need!(interop::etcd(Version::V37));
    let vars = |binary| {
        let server = Server::fresh(binary);
        let text = web::get(&server.endpoint(), "/debug/vars").text();
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let ours = vars(own::etcd());
    let mut real = vars(real);
    // Go's allocator has no counterpart.
    real.as_object_mut().unwrap().remove("memstats");
    let keys = |value: &serde_json::Value| {
        let object = value.as_object().unwrap();
        object.keys().cloned().collect::<Vec<_>>()
    };
    assert_eq!(keys(&ours), keys(&real));
    assert_eq!(keys(&ours["raft.status"]), keys(&real["raft.status"]));
    assert_eq!(ours["raft.status"]["raftState"], "StateLeader");
    assert_eq!(ours["file_descriptor_limit"], real["file_descriptor_limit"]);
}
