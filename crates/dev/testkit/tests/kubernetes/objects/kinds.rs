//! Every kind that the API server stores, compared with what the API server returns.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use testkit::etcdctl::Etcdctl;
use testkit::{Server, need, own};

use super::{apply, assert_same_text, kubectl_on_file, stored};
use crate::control_plane::{ApiServer, Connection, Tools, eventually};

/// A resource in one version of its group.
struct Resource {
    group: String,
    version: String,
    plural: String,
}

impl Resource {
    fn path(&self, object: &Value) -> String {
        let Self {
            group,
            version,
            plural,
        } = self;
        let root = if group.is_empty() { "/api" } else { "/apis/" };
        let namespace = object["metadata"]["namespace"].as_str();
        let scope = namespace.map(|name| format!("/namespaces/{name}"));
        let name = text(&object["metadata"]["name"]);
        format!(
            "{root}{group}/{version}{}/{plural}/{name}",
            scope.unwrap_or_default()
        )
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .unwrap_or_else(|| panic!("{value} is not a string"))
        .to_owned()
}

fn bytes(value: &Value) -> Vec<u8> {
    BASE64_STANDARD.decode(text(value)).unwrap()
}

/// Returns the resources that have storage, by API version and kind.
fn discover(api: &ApiServer) -> BTreeMap<(String, String), Resource> {
    let mut paths = vec!["/api/v1".to_owned()];
    for group in api.get("/apis")["groups"].as_array().unwrap() {
        let versions = group["versions"].as_array().unwrap().iter();
        paths.extend(versions.map(|version| format!("/apis/{}", text(&version["groupVersion"]))));
    }
    let mut found = BTreeMap::new();
    for list in paths.iter().map(|path| api.get(path)) {
        let api_version = text(&list["groupVersion"]);
        let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
        for resource in list["resources"].as_array().unwrap() {
            // Reviews and subresources cannot be watched.
            if resource["verbs"]
                .as_array()
                .unwrap()
                .contains(&"watch".into())
            {
                let group = group.to_owned();
                let version = version.to_owned();
                let plural = text(&resource["name"]);
                let kind = (api_version.clone(), text(&resource["kind"]));
                found.insert(
                    kind,
                    Resource {
                        group,
                        version,
                        plural,
                    },
                );
            }
        }
    }
    found
}

/// Returns an object as decoded and as served, both at the same revision.
fn both_forms(
    etcdctl: &Etcdctl,
    pair: &Value,
    connection: &mut Connection,
    path: &str,
) -> (Value, Value) {
    let mut ours = pair["object"].clone();
    let theirs = eventually(path, || {
        let response = connection.send("GET", path, &Value::Null).text();
        let theirs: Value = serde_json::from_str(&response).unwrap_or_default();
        if theirs["metadata"]["resourceVersion"] == ours["metadata"]["resourceVersion"] {
            return Ok(theirs);
        }
        let key = String::from_utf8(bytes(&pair["key"])).unwrap();
        ours = stored(etcdctl, &key)[0]["object"].clone();
        Err(response)
    });
    (ours, theirs)
}

/// Compares the parts of a CRD that are the same in the stored and the served version.
fn assert_same_definition(etcdctl: &Etcdctl, connection: &mut Connection) {
    let pair = &stored(etcdctl, "/registry/apiextensions.k8s.io/")[0];
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/things.example.com";
    let (ours, theirs) = both_forms(etcdctl, pair, connection, path);
    for part in ["/metadata", "/spec/names", "/status"] {
        assert_eq!(ours.pointer(part), theirs.pointer(part));
    }
    assert_eq!(
        ours["spec"]["validation"],
        theirs["spec"]["versions"][0]["schema"]
    );
}

#[test]
fn every_stored_kind_is_shown_as_the_api_server_and_kubectl_show_it() {
    let tools = need!(Tools::install());
    let etcd = Server::fresh(own::etcd());
    let etcdctl = etcd.etcdctl(own::etcdctl());
    let flags = [
        "--runtime-config=api/all=true",
        "--feature-gates=AllAlpha=true,AllBeta=true",
    ];
    let api = ApiServer::start(&tools, &[etcd.url()], &flags);
    apply(&api, "custom.yaml");
    apply(&api, "kinds.yaml");
    // The API server adds some defaults only when it reads an object. An update stores them.
    kubectl_on_file(&api, &["annotate", "--overwrite", "a=b"], "kinds.yaml");
    let resources = discover(&api);
    let mut connection = api.connect();
    // The API server creates these in the background.
    for prefix in [
        "/registry/storageversions/",
        "/registry/flowschemas/",
        "/registry/servicecidrs/",
    ] {
        eventually(prefix, || {
            stored(&etcdctl, prefix).pop().ok_or_else(String::new)
        });
    }

    let mut sampled = BTreeSet::new();
    for pair in stored(&etcdctl, "/registry/") {
        let key = String::from_utf8(bytes(&pair["key"])).unwrap();
        let object = &pair["object"];
        assert!(
            object.is_object() && !object.to_string().contains("\"#"),
            "{key}: {pair}"
        );
        let kind = (text(&object["apiVersion"]), text(&object["kind"]));
        if kind.1 == "Thing" {
            assert!(
                bytes(&pair["value"]).starts_with(b"\xd9\xd9\xf7"),
                "not CBOR"
            );
        }
        // These have no API, and no API server serves the version in which a CRD is stored.
        if ["ranges/", "peerserverleases/", "apiextensions.k8s.io/"]
            .iter()
            .any(|name| key.starts_with(&format!("/registry/{name}")))
        {
            continue;
        }
        let resource = resources.get(&kind).expect(&key);
        let (ours, theirs) = both_forms(&etcdctl, &pair, &mut connection, &resource.path(object));
        assert!(
            ours == theirs,
            "{key} is decoded as\n{ours}\ninstead of\n{theirs}"
        );

        let name = text(&object["metadata"]["name"]);
        let is_first = sampled.insert((resource.group.clone(), kind.1));
        if is_first || name.contains("sample") {
            let Resource {
                group,
                version,
                plural,
            } = resource;
            let namespace = object["metadata"]["namespace"]
                .as_str()
                .unwrap_or("default");
            let target = [
                &format!("{plural}.{version}.{group}"),
                &name,
                "--namespace",
                namespace,
            ];
            assert_same_text(&etcdctl, &key, &api, &target);
        }
    }
    assert_same_definition(&etcdctl, &mut connection);
    sampled.insert((
        "apiextensions.k8s.io".into(),
        "CustomResourceDefinition".into(),
    ));
    // The second sample of an Event was created in this group, which shares the core group's storage.
    sampled.insert(("events.k8s.io".into(), "Event".into()));

    let kinds = resources
        .iter()
        .map(|((_, kind), resource)| (resource.group.clone(), kind.clone()));
    let missing: BTreeSet<_> = kinds.filter(|kind| !sampled.contains(kind)).collect();
    assert!(
        missing.is_empty(),
        "kinds.yaml has no sample of {missing:?}"
    );
}
