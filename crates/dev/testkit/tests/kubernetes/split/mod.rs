//! Events and Leases in their own clusters, with `--etcd-servers-overrides`. The test checks the
//! statements of `docs/operating/kubernetes.md`.

mod gain;

use serde_json::{Value, json};
use testkit::{Server, need, own, scrape};

use crate::control_plane::{ApiServer, Tools, eventually, try_run};

const EVENTS: &str = "/api/v1/namespaces/default/events";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// One cluster of a single member for each group of resources.
struct Clusters {
    main: Server,
    events: Server,
    leases: Server,
}

impl Clusters {
    fn overrides(&self) -> String {
        let events = self.events.url();
        let leases = self.leases.url();
        format!("--etcd-servers-overrides=/events#{events},coordination.k8s.io/leases#{leases}")
    }
}

#[test]
fn events_and_leases_move_to_their_own_clusters() {
    let tools = need!(Tools::install());
    let mut clusters = Clusters {
        main: Server::fresh(own::etcd()),
        events: Server::fresh(own::etcd()),
        leases: Server::fresh(own::etcd()),
    };
    let mut api = ApiServer::start(&tools, &[clusters.main.url()], &[]);
    api.create(EVENTS, &event("old"));
    api.create(LEASES, &named("old"));

    api.flags.extend([
        clusters.overrides(),
        format!(
            "--etcd-servers-overrides=example.com/widgets#{}",
            clusters.events.url()
        ),
        "--etcd-compaction-interval=5s".to_owned(),
    ]);
    api.restart();
    let _controllers = api.controller_manager(&["deployment", "replicaset"]);
    old_objects_stay_behind(&api, &clusters.main);
    resumed_watches_stay_silent(&api);
    requests_are_counted_by_resource(&api);
    custom_resources_ignore_the_override(&api, &clusters.main);
    each_cluster_holds_only_its_resources(&api, &clusters);
    for server in [&clusters.main, &clusters.events, &clusters.leases] {
        eventually("the API server to compact every cluster", || {
            let revision = metric(server, "etcd_debugging_mvcc_compact_revision");
            (revision > 0.0).then_some(()).ok_or(server.url())
        });
    }
    only_probes_and_events_fail_without_the_events_cluster(&api, &mut clusters.events);
}

fn old_objects_stay_behind(api: &ApiServer, main: &Server) {
    for collection in [EVENTS, LEASES] {
        let list = api.get(&format!("{collection}?fieldSelector=metadata.name=old"));
        assert_eq!(list["items"], json!([]));
    }
    // The event expires with its etcd lease, but the Lease object has none.
    let old = |prefix| records(main, prefix).swap_remove(0);
    assert!(old("/registry/events/default/old")["lease"].is_i64());
    assert!(old("/registry/leases/default/old")["lease"].is_null());
    for prefix in ["/registry/events/", "/registry/leases/"] {
        let etcdctl = main.etcdctl(own::etcdctl());
        eventually(prefix, || try_run(&etcdctl, &["del", "--prefix", prefix]));
    }
}

/// A resumed watch is ahead of the new cluster, and gets neither changes nor an error.
fn resumed_watches_stay_silent(api: &ApiServer) {
    api.create(LEASES, &named("new"));
    let watch = format!("{LEASES}?watch=true&resourceVersion=1000000&timeoutSeconds=1");
    std::thread::scope(|scope| {
        let watcher = scope.spawn(|| eventually("a watch", || api.try_get(&watch)));
        let mut renewals = 0;
        eventually("the end of the watch", || {
            renewals += 1;
            let renewal = json!({"spec": {"leaseTransitions": renewals}});
            let response = api.send("PATCH", &format!("{LEASES}/new"), &renewal);
            watcher.is_finished().then_some(()).ok_or(response.text())
        });
        assert_eq!(watcher.join().unwrap(), "");
    });
}

/// The manual's rule for when to split uses these labels.
fn requests_are_counted_by_resource(api: &ApiServer) {
    let metrics = eventually("the metrics", || api.try_get("/metrics"));
    let series =
        r#"etcd_requests_total{group="coordination.k8s.io",operation="create",resource="leases"}"#;
    assert!(metrics.contains(series));
}

fn custom_resources_ignore_the_override(api: &ApiServer, main: &Server) {
    let definition = json!({
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com",
            "scope": "Cluster",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}},
            }],
        },
    });
    api.create(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
        &definition,
    );
    let widget =
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": "w"}});
    api.create("/apis/example.com/v1/widgets", &widget);
    assert_eq!(records(main, "/registry/example.com/widgets/").len(), 1);
}

fn each_cluster_holds_only_its_resources(api: &ApiServer, clusters: &Clusters) {
    create_deployment(api, "web");
    eventually("an event from the controllers", || {
        let found = records(&clusters.events, "/registry/events/default/web");
        (!found.is_empty()).then_some(()).ok_or(String::new())
    });
    // The override for the core group also covers the newer API for events.
    let newer = json!({
        "metadata": {"name": "newer"},
        "regarding": {"namespace": "default"},
        "eventTime": "2026-01-01T00:00:00.000000Z",
        "type": "Normal", "action": "Test", "reason": "Test",
        "reportingController": "example.com/test", "reportingInstance": "test",
    });
    api.create("/apis/events.k8s.io/v1/namespaces/default/events", &newer);

    let extra = [
        (&clusters.events, "/registry/events/", "default/newer"),
        (&clusters.leases, "/registry/leases/", "default/new"),
    ];
    for (server, prefix, name) in extra {
        assert_eq!(records(server, &format!("{prefix}{name}")).len(), 1);
        assert_eq!(records(&clusters.main, prefix), [Value::Null; 0]);
        let keys = eventually("the keys", || {
            let etcdctl = server.etcdctl(own::etcdctl());
            try_run(&etcdctl, &["get", "--prefix", "--keys-only", "/"])
        });
        let mut keys = keys.split_whitespace();
        assert_eq!(keys.find(|key| !key.starts_with(prefix)), None);
    }
}

fn only_probes_and_events_fail_without_the_events_cluster(api: &ApiServer, events: &mut Server) {
    events.kill();
    for probe in ["/livez", "/readyz"] {
        eventually(probe, || match api.try_get(probe) {
            Err(error) if error.contains("[-]etcd-override-0") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
    for probe in [
        "/livez?exclude=etcd-override-0",
        "/readyz?exclude=etcd-override-0&exclude=etcd-override-readiness-0",
    ] {
        eventually(probe, || api.try_get(probe));
    }
    let lost = api.send("POST", &format!("{EVENTS}?timeout=1s"), &event("lost"));
    assert_ne!(lost.status, 201);
    api.create(CONFIG_MAPS, &named("during"));
    api.create(LEASES, &named("during"));
    create_deployment(api, "during");

    events.respawn();
    api.create(EVENTS, &event("after"));
    eventually("readiness", || api.try_get("/readyz"));
}

/// Creates a Deployment, and waits until the controllers have created its pod.
fn create_deployment(api: &ApiServer, name: &str) {
    eventually("a pod", || {
        // This fails once the Deployment exists.
        let created = api.kubectl(&["create", "deployment", name, "--image=web"]);
        let pods = api.get(&format!("/api/v1/pods?labelSelector=app={name}"));
        pods["items"].get(0).map(drop).ok_or(created.err())
    });
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

fn event(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
        "message": "x".repeat(300),
    })
}

/// Returns the key-value pairs with this prefix, as `etcdctl` prints them in JSON.
fn records(server: &Server, prefix: &str) -> Vec<Value> {
    let etcdctl = server.etcdctl(own::etcdctl());
    let args = ["get", "--prefix", "--write-out=json", prefix];
    let output = eventually(prefix, || try_run(&etcdctl, &args));
    let response: Value = serde_json::from_str(&output).unwrap();
    response["kvs"].as_array().cloned().unwrap_or_default()
}

/// Returns the value of a member's sample that has no labels.
fn metric(server: &Server, name: &str) -> f64 {
    let families = scrape::scrape(&server.endpoint());
    let key = (name.to_owned(), scrape::Labels::new());
    let mut values = families
        .values()
        .filter_map(|family| family.samples.get(&key));
    *values.next().unwrap_or_else(|| panic!("no metric {name}"))
}
