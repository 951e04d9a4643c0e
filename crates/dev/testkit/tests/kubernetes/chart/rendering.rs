//! What Helm checks and renders without a cluster.

use serde_json::{Value, json};
use testkit::{Output, need};

use super::{IMAGE, chart, helm};
use crate::control_plane::Tools;

const WITHOUT_TLS: &str = "--set=tls.peer.enabled=false,tls.client.enabled=false";
const WITH_CLIENT_TLS: &str = "--set=tls.client.enabled=true";

fn template(tools: &Tools, args: &[&str], values: &Value) -> Output {
    let home = tempfile::tempdir().unwrap();
    let args = [&["template", "etcd"], args].concat();
    helm(tools, home.path(), &args, values)
}

/// Renders the chart without certificates, whose keys take long to generate.
pub fn render(tools: &Tools, args: &[&str], values: &Value) -> String {
    let args = [&[WITHOUT_TLS], args].concat();
    template(tools, &args, values).ok()
}

#[test]
fn chart_passes_lint() {
    let tools = need!(Tools::install());
    let home = tempfile::tempdir().unwrap();
    helm(
        &tools,
        home.path(),
        &["lint", "--strict", IMAGE],
        &json!({}),
    )
    .ok();
}

#[test]
fn new_installation_is_closed_unless_a_value_opens_it() {
    let tools = need!(Tools::install());
    let own_peers = "tls.peer.secretName=peers";
    for (settings, has_certificates, has_login) in [
        ("replicas=3", true, false),
        ("auth.secretName=users,tls.peer.secretName=a", false, true),
        ("tls.client.secretName=a,tls.peer.secretName=b", true, false),
        (
            "tls.client.enabled=false,tls.peer.secretName=a",
            false,
            false,
        ),
    ] {
        let manifest = template(&tools, &[IMAGE, "--set", settings], &json!({})).ok();
        let flags = ["- --client-cert-auth\n", "- --initial-auth-file="];
        let found = flags.map(|flag| manifest.contains(flag));
        assert_eq!(found, [has_certificates, has_login], "{settings}");
    }
    // These renderings may be meant for a running cluster, which they cannot see.
    for args in [&["--is-upgrade"][..], &["--set", own_peers]] {
        let error = template(&tools, &[&[IMAGE], args].concat(), &json!({})).err();
        assert!(error.contains("set tls.client.enabled"), "{error}");
    }
}

#[test]
fn chart_has_the_versions_of_the_product() {
    let metadata = std::fs::read_to_string(chart().join("Chart.yaml")).unwrap();
    let version = env!("CARGO_PKG_VERSION");
    let release = api::RELEASE;
    let expected = format!("\nversion: {version}\nappVersion: {release}-stele.{version}\n");
    assert!(metadata.contains(&expected), "{expected} in\n{metadata}");
}

#[test]
fn image_can_be_spelled_in_the_usual_ways() {
    let tools = need!(Tools::install());
    let digest = format!("sha256:{}", "0".repeat(64));
    let default = format!(
        "r:5000/a:{}-stele.{}",
        api::RELEASE,
        env!("CARGO_PKG_VERSION")
    );
    let pinned = format!("a@{digest}");
    for (image, expected) in [
        (json!({"repository": "r:5000/a"}), default.as_str()),
        (json!({"repository": "r:5000/a:1"}), "r:5000/a:1"),
        (json!({"repository": "a:1", "tag": 20270101}), "a:20270101"),
        (
            json!({"repository": "a", "tag": "1", "digest": digest}),
            &pinned,
        ),
        (json!(pinned), &pinned),
    ] {
        let manifest = render(&tools, &[], &json!({"image": image}));
        let line = format!("image: \"{expected}\"\n");
        assert!(manifest.contains(&line), "{line} in\n{manifest}");
    }
}

#[test]
fn mistakes_in_values_are_rejected() {
    let tools = need!(Tools::install());
    for (setting, expected) in [
        ("image.repository=", "set image.repository"),
        ("replicaCount=5", "replicaCount"),
        ("replicas=0", "/replicas"),
        ("image.digest=latest", "/image/digest"),
        ("tls.client.enable=true", "'enable'"),
        ("tls.client.clientCertAuth=null", "clientCertAuth"),
        ("shutdownDelaySeconds=null", "shutdownDelaySeconds"),
        ("tls.client.secretName=mine", "also set enabled"),
        (
            "tls.peer.secretName=a,tls.peer.issuerRef.name=b",
            "not both",
        ),
        ("resources.limit.memory=2Gi", "'limit'"),
        ("backup.url=backups/etcd", "/backup/url"),
        ("backup.url=file:///backups", "needs backup.claimName"),
        ("auth.passwordSecrets={app}", "needs auth.secretName"),
        (
            "serviceAccount.annotations.a=b",
            "needs serviceAccount.create",
        ),
        // Without the unknown key, the selector would admit every pod.
        ("networkPolicy.clients[0].podSelector.app=shop", "'app'"),
        ("backup.retention=7d", "/backup/retention"),
        (
            "backup.url=s3://b,backup.retention=2562048h",
            "at most 2562047h",
        ),
        ("compaction.retention=2562048h", "at most 2562047h"),
        ("compaction.retention=2562048", "at most 2562047h"),
        ("compaction.retention=0..0h", "must be a duration"),
        ("backup.url=s3://b,backup.interval=9ms", "at least 10ms"),
        ("compaction.retention=9223372036854775808", "64 bits"),
        // The server would read the default, 1h, as a number of revisions.
        ("compaction.mode=revision", "/compaction/retention"),
        (
            "monitoring.prometheusRule=true",
            "needs monitoring.podMonitor",
        ),
        // A member would not start with these limits.
        ("prefixLimits.mode=report", "/prefixLimits"),
        ("prefixLimits.limits[0].prefix=/a/", "set max-keys"),
        (
            "prefixLimits.limits[0].prefix=/a/,prefixLimits.limits[0].max-bytes=1.5GB",
            "/prefixLimits/limits/0/max-bytes",
        ),
        (
            "prefixLimits.mode=exempt,prefixLimits.limits[0].prefix=/a/,prefixLimits.limits[1].prefix=/a/",
            "two rules",
        ),
    ] {
        let args = [IMAGE, "--set=tls.client.enabled=false", "--set", setting];
        let output = template(&tools, &args, &json!({}));
        let error = output.err();
        assert!(
            output.code != 0 && error.contains(expected),
            "{setting}: {error}"
        );
    }
}

#[test]
fn limits_are_accepted_only_within_64_bits() {
    let tools = need!(Tools::install());
    let units = [
        ("", 1),
        ("k", 1000),
        (" MB", 1_000_000),
        ("G", 1_000_000_000),
        ("Ki", 1 << 10),
        ("MiB", 1 << 20),
        ("GiB", 1 << 30),
    ];
    let mut cases = vec![
        ("max-keys", json!(1.8e19), json!(1.9e19)),
        ("max-bytes", json!(9), json!(1e30)),
    ];
    for (unit, bytes) in units {
        let largest = u128::from(u64::MAX) / bytes;
        let size = |number: u128| json!(format!("{number}{unit}"));
        cases.push(("max-bytes", size(largest), size(largest + 1)));
    }
    let args = [IMAGE, WITHOUT_TLS];
    let mut valid = Vec::new();
    for (setting, within, beyond) in cases {
        valid.push(json!({"prefix": format!("/{}/", valid.len()), setting: within}));
        let values = json!({"prefixLimits": {"limits": [{"prefix": "/", setting: beyond}]}});
        let error = template(&tools, &args, &values).err();
        assert!(error.contains("64 bits"), "{beyond}: {error}");
    }
    let manifest = render(
        &tools,
        &[IMAGE],
        &json!({"prefixLimits": {"limits": valid}}),
    );
    assert!(
        manifest.contains("max-keys: 18000000000000000000\n"),
        "{manifest}"
    );
}

#[test]
fn disruption_budget_exists_if_a_member_can_be_spared() {
    let tools = need!(Tools::install());
    for (replicas, has_budget) in [(1, false), (2, false), (3, true), (5, true)] {
        let manifest = render(&tools, &[IMAGE], &json!({"replicas": replicas}));
        assert_eq!(manifest.contains("PodDisruptionBudget"), has_budget);
        assert_eq!(manifest.contains("maxUnavailable: 1\n"), has_budget);
    }
}

/// With fewer replicas, each restart interrupts the service, and a delay would prolong that.
#[test]
fn rolling_update_waits_for_dns_if_a_member_can_be_spared() {
    let tools = need!(Tools::install());
    for (replicas, is_delayed) in [(2, false), (3, true)] {
        let manifest = render(&tools, &[IMAGE], &json!({"replicas": replicas}));
        assert_eq!(manifest.contains("initialDelaySeconds: 15\n"), is_delayed);
    }
}

/// Older API servers reject the sleep action.
#[test]
fn deleted_pod_outlasts_its_endpoint_if_kubernetes_can_wait() {
    let tools = need!(Tools::install());
    for (version, values, delay) in [
        ("1.30.0-eks-1", json!({}), Some(5)),
        ("1.34.0", json!({"shutdownDelaySeconds": 60}), Some(60)),
        ("1.34.0", json!({"shutdownDelaySeconds": 0}), None),
        ("1.34.0", json!({"replicas": 2}), None),
        ("1.29.9", json!({}), None),
    ] {
        let manifest = render(&tools, &[IMAGE, "--kube-version", version], &values);
        let Some(delay) = delay else {
            assert!(!manifest.contains("preStop"), "{version} with {values}");
            continue;
        };
        let sleep = format!("sleep: {{seconds: {delay}}}\n");
        let grace = format!("terminationGracePeriodSeconds: {}\n", delay + 30);
        for line in [sleep, grace] {
            assert!(manifest.contains(&line), "{line} in\n{manifest}");
        }
    }
}

#[test]
fn change_of_prefix_limits_restarts_no_pod() {
    let tools = need!(Tools::install());
    let args = [IMAGE, "--show-only=templates/statefulset.yaml"];
    let [none, some] = [json!([]), json!([{"prefix": "/a/", "max-keys": 1}])]
        .map(|limits| render(&tools, &args, &json!({"prefixLimits": {"limits": limits}})));
    assert_eq!(none, some);
    assert!(some.contains("--prefix-limits-file="), "{some}");
    assert!(!some.contains("subPath:"), "{some}");
}

#[test]
fn audit_log_and_prefix_limits_can_come_from_extra_arguments() {
    let tools = need!(Tools::install());
    let values = json!({
        "extraArgs": ["--audit-log=/audit/log", "--prefix-limits-file=/limits/file"],
        "extraVolumes": [{"name": "prefix-limits", "configMap": {"name": "etcd-prefix-limits"}}],
        "extraVolumeMounts": [{"name": "prefix-limits", "mountPath": "/limits"}],
    });
    let manifest = render(&tools, &[IMAGE], &values);
    for (word, count) in [
        ("--audit-log", 1),
        ("--prefix-limits-file", 1),
        ("configMap:", 1),
        ("mountPath:", 2),
        ("kind: ConfigMap", 0),
    ] {
        let found = manifest.matches(word).count();
        assert_eq!(found, count, "{word} in\n{manifest}");
    }
}

/// A user that logs in with a certificate may have no password.
#[test]
fn helm_test_uses_a_password_only_without_a_certificate_or_on_request() {
    let tools = need!(Tools::install());
    for (secret, has_password) in [("", false), ("mine", true)] {
        let values = json!({
            "auth": {"secretName": "users"},
            "tls": {"client": {"secretName": "own-tls"}},
            "test": {"passwordSecret": secret},
        });
        let args = [IMAGE, WITH_CLIENT_TLS, "--show-only=templates/tests.yaml"];
        let manifest = render(&tools, &args, &values);
        assert!(manifest.contains("--cert="), "{manifest}");
        assert_eq!(manifest.contains("--user=root"), has_password, "{manifest}");
    }
}

#[test]
fn server_certificate_covers_the_short_names_of_members() {
    let tools = need!(Tools::install());
    let values = json!({"tls": {"client": {"issuerRef": {"name": "ca"}}}});
    let manifest = render(&tools, &[IMAGE, WITH_CLIENT_TLS, "--namespace=ns"], &values);
    for suffix in ["", ".svc", ".svc.cluster.local"] {
        let name = format!(r#""*.etcd-members.ns{suffix}""#);
        assert!(manifest.contains(&name), "{name} in\n{manifest}");
    }
}

#[test]
fn openshift_assigns_the_ids_unless_the_values_choose_them() {
    let tools = need!(Tools::install());
    let openshift = [IMAGE, "--api-versions=security.openshift.io/v1"];
    for (args, values, has_ids) in [
        (&[IMAGE][..], json!({"openShift": true}), false),
        (&openshift, json!({}), false),
        (&openshift, json!({"openShift": false}), true),
        (
            &openshift,
            json!({"podSecurityContext": {"runAsUser": 1000}}),
            true,
        ),
    ] {
        let manifest = render(&tools, args, &values);
        for key in ["runAsUser:", "runAsGroup:", "fsGroup:"] {
            assert_eq!(manifest.contains(key), has_ids, "{key} with {values}");
        }
        assert!(manifest.contains("runAsNonRoot: true"));
    }
}
