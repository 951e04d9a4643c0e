//! Careless clients at the smallest memory budget. The heap must stay within the index plus twice
//! the budget, and a modest client must see no error.
//!
//! `bench --only memory` runs the same loads and prints the figures.

use testkit::grpc::Clients;
use testkit::pressure::{self, Ending, Load, Outcome};
use testkit::{Server, own, scrape, wait};

const BUDGET_BYTES: u64 = 64 << 20;

fn run_within_budget(load: Load) -> Outcome {
    let builder = Server::builder(own::etcd());
    let outcome = pressure::measure(builder, Some(BUDGET_BYTES), &[load]).unwrap();
    let violations = outcome.violations();
    assert!(
        violations.is_empty(),
        "{violations:#?}\n{:?}",
        outcome.endings
    );
    outcome
}

/// Returns how many of the load's requests were served.
fn served_within_budget(load: Load) -> usize {
    run_within_budget(load).count(&Ending::Served)
}

#[test]
fn slow_lists() {
    // The member may end a list that stalls, but not all of them.
    assert!(served_within_budget(Load::SlowLists) > 0);
}

#[test]
fn transaction_with_a_large_response() {
    assert_eq!(served_within_budget(Load::LargeTransaction), 1);
}

#[test]
fn prefix_deleted_under_many_watchers() {
    assert_eq!(served_within_budget(Load::PrefixDelete), 30);
}

#[test]
fn prefix_deleted_under_json_watchers_arrives_in_one_chunk() {
    assert_eq!(served_within_budget(Load::JsonPrefixDelete), 2);
}

#[test]
fn large_event_for_many_json_watchers_arrives_in_one_chunk() {
    assert_eq!(served_within_budget(Load::JsonLargeEvent), 2);
}

#[test]
fn large_value_for_many_observers_arrives_in_one_chunk() {
    assert_eq!(served_within_budget(Load::JsonLargeLeader), 2);
}

#[test]
fn watchers_that_lag_from_different_revisions() {
    assert_eq!(served_within_budget(Load::LaggingWatchers), 1000);
}

#[test]
fn compressed_transaction_with_a_million_operations() {
    assert_eq!(served_within_budget(Load::MillionOperations), 4);
}

#[test]
fn burst_of_large_puts() {
    // On a slow disk, some puts may time out.
    assert!(served_within_budget(Load::PutBurst) > 0);
}

#[test]
fn incomplete_web_socket_messages() {
    run_within_budget(Load::IncompleteWebSocketMessages);
}

#[test]
fn idle_web_sockets() {
    assert_eq!(served_within_budget(Load::IdleWebSockets), 2000);
}

#[test]
fn queued_logins_with_huge_passwords() {
    run_within_budget(Load::HugePasswords);
}

#[test]
fn stalled_snapshots() {
    run_within_budget(Load::StalledSnapshots);
}

#[test]
fn frozen_client_with_unfinished_puts() {
    run_within_budget(Load::UnfinishedPuts);
}

#[test]
fn unfinished_json_puts() {
    run_within_budget(Load::UnfinishedJsonPuts);
}

#[test]
fn abandoned_logins() {
    run_within_budget(Load::AbandonedLogins);
}

#[test]
fn unread_small_responses_on_many_streams() {
    run_within_budget(Load::UnreadSmallResponses);
}

#[test]
fn only_client_may_pause_in_the_middle_of_an_import() {
    assert_eq!(served_within_budget(Load::PausedImport), 100);
}

#[test]
fn only_client_may_pause_before_it_has_read_its_responses() {
    assert_eq!(served_within_budget(Load::PausedReader), 2000);
}

#[test]
fn only_client_may_pause_between_large_values() {
    assert_eq!(served_within_budget(Load::PausedLargeGets), 151);
}

#[test]
fn burst_of_small_puts_on_one_connection_waits_at_the_client() {
    assert_eq!(served_within_budget(Load::ManySmallPuts), 3000);
}

#[test]
fn steady_readers_outlast_a_compaction_during_the_alarm() {
    assert_eq!(served_within_budget(Load::ReadersAcrossAlarm), 3);
}

/// The caller's reservation ends with its call, so nothing would count the member's copies.
#[tokio::test(flavor = "multi_thread")]
async fn put_that_its_client_has_abandoned_is_no_longer_pending() {
    // The request timeout, which would also remove the put, is then longer than any wait.
    let builder = Server::builder(own::etcd()).arg("--election-timeout=50000");
    let server = builder.syncs().start().unwrap();
    server.wait_storage_version();
    let wait_until_pending = |expected: bool| {
        let is_reached = || {
            let metrics = scrape::scrape(&server.endpoint());
            let pending = &metrics["etcd_server_proposals_pending"].samples;
            (pending.values().any(|count| *count > 0.0) == expected).then_some(())
        };
        wait::until(wait::TIMEOUT, is_reached).unwrap();
    };
    server.syncs().hang(".wal");
    let mut clients = Clients::new(&server.url());
    let put = tokio::spawn(async move { clients.put("key", "value").await });
    wait_until_pending(true);
    put.abort();
    wait_until_pending(false);
}
