//! Tests of the Helm chart and of `docs/operating/helm.md`.
//!
//! `rendering` and `monitoring` check the files, `objects` installs the chart on an API server, and
//! `procedures` also runs its pods, through `runner`.

mod monitoring;
mod objects;
mod procedures;
mod rendering;
mod runner;

use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::Value;
use testkit::{Output, cache, etcdctl};

use crate::control_plane::{ApiServer, Tools};

const IMAGE: &str = "--set=image.repository=registry.example.com/stele/etcd";

fn chart() -> PathBuf {
    cache::workspace().join("packaging/helm/stele")
}

/// Runs `helm` with the chart as its last argument, and `values` as a values file. It uses the
/// cluster of `home/kubeconfig`, if that exists.
fn helm(tools: &Tools, home: &Path, args: &[&str], values: &Value) -> Output {
    let mut command = tools.command("helm", home);
    command.env("KUBECONFIG", home.join("kubeconfig"));
    command.args(args).arg(chart()).arg("--values=-");
    command.stdin(Stdio::piped());
    etcdctl::finish(command, values.to_string().as_bytes())
}

/// Makes the API server reject pods in `default` that violate the strictest Pod Security level.
fn enforce_restricted_pods(api: &ApiServer) {
    let label = "pod-security.kubernetes.io/enforce=restricted";
    api.kubectl(&["label", "namespace", "default", label]).ok();
}

/// Returns the elements of an array, or none if the field is absent.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}
