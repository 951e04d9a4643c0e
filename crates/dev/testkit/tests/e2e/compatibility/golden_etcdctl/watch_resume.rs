//! Resumption of an idle watch that loses its member after a compaction.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver};

use testkit::{Server, Version, guard, interop, need, own, wait};

/// Waits for a line that contains `fragment`.
fn line_with(lines: &Receiver<String>, fragment: &str) -> String {
    loop {
        let line = lines.recv_timeout(wait::TIMEOUT);
        let line = line.unwrap_or_else(|error| panic!("no {fragment:?}: {error}"));
        if line.contains(fragment) {
            return line;
        }
    }
}

/// Returns the key and value of the first event that the watch prints after it reconnects.
fn change_after_compaction(client: &Path) -> String {
    let mut server = Server::fresh(own::etcd());
    let control = server.etcdctl(own::etcdctl());
    let mut command = server.etcdctl(client).command(["watch", "-i"]);
    let mut watch = command
        .stdin(Stdio::piped())
        .spawn()
        .expect("the client can be started");
    guard::watch(&watch);
    let mut stdin = watch.stdin.take().expect("standard input is piped");
    let stdout = watch.stdout.take().expect("standard output is piped");
    let (sender, lines) = mpsc::channel();
    std::thread::spawn(move || {
        let lines = BufReader::new(stdout).lines().map_while(Result::ok);
        // The test may have finished.
        lines.for_each(|line| drop(sender.send(line)));
    });
    let mut type_line = |line: &str| writeln!(stdin, "{line}").expect("the client reads");
    // The first event proves that the watch is established.
    type_line("watch a");
    let mut count = 0;
    wait::until(wait::TIMEOUT, || {
        count += 1;
        control.ok(&["put", "a", &count.to_string()]);
        lines.try_recv().ok()
    })
    .expect("the watch starts");
    control.ok(&["put", "a", "seen"]);
    line_with(&lines, "seen");
    for value in ["1", "2", "3"] {
        control.ok(&["put", "quiet", value]);
    }
    type_line("progress");
    let progress = line_with(&lines, "progress notify: ");
    let revision = progress.rsplit(' ').next().expect("it ends with a number");
    control.ok(&["compaction", revision]);
    server.restart().unwrap_or_else(|error| panic!("{error}"));
    control.ok(&["put", "a", "back"]);
    let key = line_with(&lines, "a");
    let value = line_with(&lines, "");
    // It may have exited already; its output would have shown that.
    let _ = watch.kill();
    watch.wait().expect("a killed child exits");
    guard::release(watch.id());
    format!("{key} {value}")
}

#[test]
fn progress_notification_advances_resume_revision() {
    let real = need!(interop::etcdctl(Version::V37));
    for client in [&own::etcdctl(), &real] {
        assert_eq!(change_after_compaction(client), "a back");
    }
}
