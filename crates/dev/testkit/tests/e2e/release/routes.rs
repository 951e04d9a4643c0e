//! The released HTTP routes still exist. The `manual` crate checks all interfaces that have a table.

use testkit::{own, web};

use crate::auto_join::Site;

/// Other tests check what the routes do. Never change or remove an entry.
const CLIENT_ROUTES: &[&str] = &[
    "/console/",
    "/console/api/session",
    "/debug/pprof/",
    "/debug/requests",
    "/debug/vars",
    "/health",
    "/livez",
    "/livez/serializable_read",
    "/metrics",
    "/readyz",
    "/readyz/data_corruption",
    "/readyz/linearizable_read",
    "/readyz/non_learner",
    "/readyz/serializable_read",
    "/v3/kv/range",
    "/v3beta/kv/range",
    "/version",
];
const PEER_ROUTES: &[&str] = &[
    "/downgrade/enabled",
    "/leases",
    "/leases/batch",
    "/leases/internal",
    "/members",
    "/members/auto-join",
    "/members/auto-join/request",
    "/members/backup",
    "/members/digests",
    "/members/given-up",
    "/members/hashkv",
    "/members/promote/1",
    "/members/records/0",
    "/members/space",
    "/members/top",
    "/members/vitals",
    "/raft",
    "/raft/probing",
    "/raft/snapshot",
    "/raft/stream/message/1",
    "/version",
];

#[test]
fn released_routes_are_served() {
    const NOT_FOUND: u16 = 404;
    let flags = [
        "--auto-join",
        "--enable-console",
        "--enable-pprof",
        "--log-level=debug",
    ];
    let mut server = Site::new(1, "http").spawn_as(&own::etcd(), 0, &flags);
    server.wait_ready().unwrap();
    let ports = [
        (server.endpoint(), CLIENT_ROUTES),
        (server.peer_endpoint(), PEER_ROUTES),
    ];
    for (endpoint, routes) in ports {
        // A route that needs another method or a header rejects the request with another status.
        let is_missing = |path: &str| web::get(&endpoint, path).status == NOT_FOUND;
        assert!(is_missing("/members/no-such-route"));
        let missing: Vec<_> = routes.iter().filter(|path| is_missing(path)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }
}
