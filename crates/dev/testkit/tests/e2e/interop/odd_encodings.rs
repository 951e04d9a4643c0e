//! Requests in encodings that only Go's decoders accept. An etcd member logs them, so Stele members
//! must apply them too.

use api::etcdserverpb as pb;
use testkit::interop::{self, Version};
use testkit::raw::call::{RawCall, message};
use testkit::{Cluster, need, own};

/// Encodes a length-delimited field.
fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut encoded);
    encoded
}

/// Sends a request to the etcd member, and expects it to succeed.
async fn send(cluster: &Cluster, method: &str, request: &[u8]) {
    let call = RawCall::new(&format!("/etcdserverpb.{method}"), message(0, request));
    let summary = call.send(&cluster.servers[0].endpoint()).await;
    assert!(summary.contains("status 0:"), "{method}: {summary}");
}

async fn assert_same_auth_revision(cluster: &Cluster) {
    let mut revisions = Vec::new();
    for mut clients in cluster.clients() {
        let status = clients.auth.auth_status(pb::AuthStatusRequest {}).await;
        revisions.push(status.unwrap().into_inner().auth_revision);
    }
    assert_eq!(revisions[0], revisions[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_from_an_etcd_member_do_not_stop_stele() {
    let deep_groups = [[0x7b; 200], [0x7c; 200]].concat();
    let wrong_wire_types = [&[0x08, 7][..], &field(3, b"7")].concat();
    let overflowing_varint = [&[0x78][..], &[0xff; 9], &[0x7f]].concat();
    for (version, odd) in [
        (Version::V37, wrong_wire_types),
        (Version::V36, overflowing_varint),
    ] {
        let cluster = Cluster::start(&[need!(interop::etcd(version)), own::etcd()], &[]);
        cluster.leader().await;
        for (name, unknown) in [(b"a", &odd), (b"b", &deep_groups)] {
            let request = [&field(1, name)[..], unknown, &field(2, b"value")].concat();
            send(&cluster, "KV/Put", &request).await;
            send(&cluster, "Auth/RoleAdd", &request).await;
            let innermost = field(2, &field(2, &request));
            let nested = (0..100).fold(innermost, |txn, _| field(2, &field(4, &txn)));
            send(&cluster, "KV/Txn", &nested).await;
        }
        assert_same_auth_revision(&cluster).await;
        cluster.assert_same_history().await;
    }
}

/// The `base64` command, for example, wraps a bcrypt hash into two lines.
#[tokio::test(flavor = "multi_thread")]
async fn password_hashes_in_lax_base64_are_applied_as_in_etcd() {
    let binaries = [need!(interop::etcd(Version::V37)), own::etcd()];
    let cluster = Cluster::start(&binaries, &["--bcrypt-cost=4"]);
    cluster.leader().await;
    send(&cluster, "Auth/UserAdd", &field(1, b"ann")).await;
    let mut etcd = cluster.clients().remove(0);
    for hash in [
        "QU\r\nJDQQ=\n=\n",
        "QR==",
        "\n",
        "QQ",
        "QQ=",
        "QQ== ",
        "QQ==QQ==",
    ] {
        let request = pb::AuthUserChangePasswordRequest {
            name: "ann".into(),
            hashed_password: hash.into(),
            ..Default::default()
        };
        let _ = etcd.auth.user_change_password(request).await;
        assert_same_auth_revision(&cluster).await;
    }
}
