//! An API server keeps running while `etcdutl recover` rebuilds its cluster from a member that lags.

use serde_json::{Value, json};
use testkit::{Cluster, Etcdctl, Server, need, own};

use crate::control_plane::{ApiServer, Tools, eventually};

const PATH: &str = "/api/v1/namespaces/default/configmaps";

fn create(api: &ApiServer, name: &str) {
    api.create(PATH, &json!({"metadata": {"name": name}}));
}

/// Waits until the watch cache has exactly these objects. It learns of them only from its watch.
fn wait_for_cache(api: &ApiServer, expected: &[&str]) {
    eventually("the watch cache to follow", || {
        let list = api.get(&format!("{PATH}?resourceVersion=0"));
        let items = list["items"].as_array().unwrap().iter();
        let names: Vec<&Value> = items.map(|item| &item["metadata"]["name"]).collect();
        let is_equal = names
            .iter()
            .map(|name| name.as_str().unwrap())
            .eq(expected.iter().copied());
        is_equal.then_some(()).ok_or(format!("{names:?}"))
    });
}

#[test]
fn a_running_api_server_misses_no_write_after_a_recovery() {
    let tools = need!(Tools::install());
    let mut cluster = Cluster::start(&vec![own::etcd(); 3], &[]);
    let urls: Vec<String> = cluster.servers.iter().map(Server::url).collect();
    let api = ApiServer::start(&tools, &urls, &[]);
    let (survivor, lost) = cluster.servers.split_first_mut().unwrap();
    create(&api, "kept");
    // A linearizable read waits until the member has the object.
    let etcdctl = survivor.etcdctl(own::etcdctl());
    eventually("the survivor to catch up", || {
        crate::control_plane::try_run(&etcdctl, &["get", "any"])
    });
    survivor.kill();
    create(&api, "lost");
    wait_for_cache(&api, &["kept", "lost"]);
    let outdated = api.get(&format!("{PATH}/lost"));
    lost.iter_mut().for_each(Server::kill);

    let dir = survivor.data_dir().to_str().unwrap();
    Etcdctl::offline(own::etcdutl()).ok(&["recover", dir, "--apply"]);
    survivor.restart().unwrap();
    create(&api, "new");
    wait_for_cache(&api, &["kept", "new"]);
    create(&api, "lost");
    wait_for_cache(&api, &["kept", "lost", "new"]);
    let update = api.send("PUT", &format!("{PATH}/lost"), &outdated);
    assert_eq!(update.status, 409, "{}", update.text());
}
