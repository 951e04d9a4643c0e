//! Checks that releases stay compatible and stable. Most take too long for CI, or need the last
//! release of Stele.

mod growth;
mod routes;
mod soak;
mod upgrade;

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use testkit::grpc::Clients;
use testkit::{Cluster, Server};
use tonic::Status;

/// A replacement or the end of an alarm takes seconds, but much longer on a busy machine.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(3);

/// Repeats a call until it succeeds.
async fn retry<T>(what: &str, mut call: impl AsyncFnMut() -> Result<T, Status>) -> T {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let result = tokio::time::timeout(RECOVERY_TIMEOUT, call()).await;
        match result.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response"))) {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{what}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

/// Waits until a member serves a linearizable read, which a learner does not. Returns the revision.
async fn wait_for_voter(server: &Server) -> i64 {
    let mut clients = Clients::new(&server.url());
    retry("linearizable read", async || clients.revision().await).await
}

/// Deletes the data of a stopped member, and waits until it has rejoined as one of three voters.
async fn replace(cluster: &mut Cluster, index: usize) {
    let server = &mut cluster.servers[index];
    crate::auto_join::wipe(server);
    server.respawn();
    wait_for_voter(server).await;
    let mut clients = Clients::new(&server.url());
    let request = api::etcdserverpb::MemberListRequest { linearizable: true };
    let list = async || clients.cluster.member_list(request).await;
    let members = retry("member list", list).await.into_inner().members;
    let learners: Vec<bool> = members.iter().map(|member| member.is_learner).collect();
    assert_eq!(learners, [false; 3], "{members:?}");
}

/// Counts by level and message of what the members have logged.
#[derive(Default)]
struct LogCounts(BTreeMap<String, usize>);

impl LogCounts {
    /// Stops a member with `signal`, and counts its warnings, errors and maintenance. The member
    /// must not have exited or panicked.
    fn stop(&mut self, server: &mut Server, signal: Signal) {
        assert_eq!(server.exited(), None, "a member has exited by itself");
        server.signal(signal);
        let status = server.wait_exit(RECOVERY_TIMEOUT).expect("an exit");
        let is_clean = status.success() || status.signal() == Some(signal.as_raw());
        assert!(is_clean, "{status}");
        for line in server.log().lines() {
            let record: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
            let [level, message] = ["level", "msg"].map(|name| record[name].as_str().unwrap_or(""));
            let is_crash = matches!(level, "panic" | "fatal") || line.contains("panicked");
            assert!(!is_crash, "{line}");
            if level != "info" || message.contains("auto") {
                *self.0.entry(format!("{level}: {message}")).or_default() += 1;
            }
        }
    }

    /// Stops all members and prints the counts.
    fn finish(mut self, mut cluster: Cluster) {
        for server in &mut cluster.servers {
            self.stop(server, Signal::TERM);
        }
        for (message, count) in self.0 {
            println!("{count:6} {message}");
        }
    }
}
