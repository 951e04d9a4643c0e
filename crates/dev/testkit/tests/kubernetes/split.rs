//! Events in their own cluster, with `--etcd-servers-overrides`.

use serde_json::json;
use testkit::{Server, need, own};

use crate::control_plane::{ApiServer, Tools, eventually};

#[test]
fn events_are_stored_in_their_own_cluster() {
    let tools = need!(Tools::install());
    let (main, events) = (Server::fresh(own::etcd()), Server::fresh(own::etcd()));
    let overrides = format!("--etcd-servers-overrides=/events#{}", events.url());
    let api = ApiServer::start(&tools, &[main.url()], &[&overrides]);
    let _controllers = api.controller_manager(&["deployment", "replicaset"]);
    api.kubectl(&["create", "deployment", "web", "--image=web"])
        .ok();
    api.create("/api/v1/namespaces", &json!({"metadata": {"name": "shop"}}));

    let keys = |server: &Server, prefix: &str| {
        let etcdctl = server.etcdctl(own::etcdctl());
        etcdctl.ok(&["get", "--prefix", "--keys-only", prefix])
    };
    eventually("an event about a pod", || {
        let found = keys(&events, "/registry/events/default/web-");
        (!found.is_empty()).then_some(()).ok_or(found)
    });
    assert_eq!(keys(&main, "/registry/events/"), "");
    assert_eq!(keys(&events, "/registry/namespaces/"), "");
    assert_eq!(api.get("/api/v1/namespaces/shop")["kind"], "Namespace");
}
