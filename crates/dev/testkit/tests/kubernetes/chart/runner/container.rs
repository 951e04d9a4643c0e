//! A stand-in for the container runtime: a pod's root directory, volumes, variables and user.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use testkit::{cache, own};

use super::network;
use crate::chart::{items, text};

/// Reads an object of the pod's namespace, given as `RESOURCE/NAME`.
pub type Get<'a> = &'a mut dyn FnMut(&str) -> Value;

/// Creates the root directory that all pods share. The rest of the image is mounted into it.
pub fn create_root(node: &Path) {
    let image = cache::workspace().join("packaging/image");
    let etc = node.join("root/etc");
    fs::create_dir_all(&etc).unwrap();
    for file in ["passwd", "group", "nsswitch.conf"] {
        fs::copy(image.join(file), etc.join(file)).unwrap();
    }
}

/// Returns the directory of a persistent volume claim.
pub fn volume(node: &Path, claim: &Value) -> PathBuf {
    node.join("volumes").join(text(&claim["metadata"]["uid"]))
}

/// Writes the script `node/POD`, which runs its arguments in the pod's container. Returns the
/// container's own command line.
pub fn prepare(node: &Path, ordinal: usize, pod: &Value, get: Get) -> Vec<String> {
    let spec = &pod["spec"];
    let container = &pod["spec"]["containers"][0];
    assert_eq!(items(&spec["containers"]).len(), 1);
    assert_eq!(spec["initContainers"], Value::Null);
    assert_eq!(spec["enableServiceLinks"], false);
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);

    let mut script = vec![include_str!("enter.sh").to_owned()];
    for binary in [own::etcd(), own::etcdctl(), own::etcdutl()] {
        let name = binary.file_name().unwrap().display();
        script.push(format!("bind {} /usr/local/bin/{name} ro", quote(&binary)));
    }
    for mount in items(&container["volumeMounts"]) {
        let source = quote(populate(node, pod, &mount["name"], get));
        let access = if mount["readOnly"] == true {
            "ro"
        } else {
            "rw"
        };
        script.push(format!("bind {source} {} {access}", mount["mountPath"]));
    }
    let variables = variables(pod, get);
    let assign = |(name, value)| quote(format!("{name}={value}"));
    let assignments: Vec<String> = variables.iter().map(assign).collect();
    let security = &spec["securityContext"];
    script.push(format!(
        "enter {} {} {} {} {} \"$@\"",
        network::namespace(ordinal),
        security["runAsUser"],
        security["runAsGroup"],
        security["fsGroup"],
        quote(assignments.join(" ")),
    ));
    let path = node.join(text(&pod["metadata"]["name"]));
    testkit::certs::write_atomically(&path, script.join("\n").as_bytes());

    let words = [&container["command"], &container["args"]];
    let words = words.into_iter().flat_map(items);
    words.map(|word| expand(text(word), &variables)).collect()
}

fn quote(word: impl AsRef<Path>) -> String {
    let word = word.as_ref().to_str().unwrap();
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Replaces `$(NAME)` with the variable's value.
fn expand(word: &str, variables: &BTreeMap<String, String>) -> String {
    let replace = |word: String, (name, value): (&String, &String)| {
        word.replace(&format!("$({name})"), value)
    };
    variables.iter().fold(word.to_owned(), replace)
}

fn secret(name: &Value, get: Get) -> BTreeMap<String, String> {
    let secret = get(&format!("secrets/{}", text(name)));
    let decode = |(key, value): (&String, &Value)| {
        let bytes = STANDARD.decode(text(value)).unwrap();
        (key.clone(), String::from_utf8(bytes).unwrap())
    };
    let data = secret["data"].as_object().expect("the Secret exists");
    data.iter().map(decode).collect()
}

fn config_map(name: &str, get: Get) -> BTreeMap<String, String> {
    let data = get(&format!("configmaps/{name}"))["data"].take();
    serde_json::from_value(data).expect("the ConfigMap exists")
}

fn variables(pod: &Value, get: Get) -> BTreeMap<String, String> {
    let container = &pod["spec"]["containers"][0];
    let mut variables = BTreeMap::from([("PATH".to_owned(), "/usr/local/bin".to_owned())]);
    for source in items(&container["envFrom"]) {
        variables.extend(secret(&source["secretRef"]["name"], get));
    }
    for variable in items(&container["env"]) {
        let source = &variable["valueFrom"];
        let value = if let Some(path) = source["fieldRef"]["fieldPath"].as_str() {
            text(path.split('.').fold(pod, |object, key| &object[key])).to_owned()
        } else if let Some(key) = source["secretKeyRef"]["key"].as_str() {
            let mut data = secret(&source["secretKeyRef"]["name"], get);
            data.remove(key).expect("the Secret has the key")
        } else {
            expand(text(&variable["value"]), &variables)
        };
        variables.insert(text(&variable["name"]).to_owned(), value);
    }
    variables
}

/// Creates the directory of the pod's volume `name`, with the permissions that `fsGroup` gives it.
fn populate(node: &Path, pod: &Value, name: &Value, get: Get) -> PathBuf {
    let spec = &pod["spec"];
    let group = spec["securityContext"]["fsGroup"].as_u64().unwrap() as u32;
    let set_mode = |path: &Path, mode: u64| {
        chown(path, Some(0), Some(group)).unwrap();
        fs::set_permissions(path, Permissions::from_mode(mode as u32)).unwrap();
    };
    let mut sources = items(&spec["volumes"]).iter();
    let source = sources.find(|source| source["name"] == *name).unwrap();
    if let Some(claim) = source["persistentVolumeClaim"]["claimName"].as_str() {
        let dir = volume(node, &get(&format!("persistentvolumeclaims/{claim}")));
        fs::create_dir_all(dir.join("lost+found")).unwrap();
        set_mode(&dir, 0o2775);
        return dir;
    }
    let pod_id = text(&pod["metadata"]["uid"]);
    let dir = node.join("files").join(pod_id).join(text(name));
    fs::create_dir_all(&dir).unwrap();
    let (files, mode) = match source["configMap"]["name"].as_str() {
        Some(name) => (config_map(name, get), &source["configMap"]["defaultMode"]),
        None => (
            secret(&source["secret"]["secretName"], get),
            &source["secret"]["defaultMode"],
        ),
    };
    for (key, content) in files {
        fs::write(dir.join(&key), content).unwrap();
        set_mode(&dir.join(key), mode.as_u64().unwrap());
    }
    dir
}
