"""The manual's migration of kubeadm's static pods, and its rollback, on three kubelets without an API server."""

import json
import ssl
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .client import Audit, Client
from .guest import Guest, boot_nodes, on_all, share
from .host import block, expect, step
from .nodes import REGISTRY, SLOW_FLAGS, push_programs, save_logs, start_kubelet, start_registry

PAGE = "migrating/kubeadm.md"
PKI = "/etc/kubernetes/pki/etcd"
MANIFEST = "/etc/kubernetes/manifests/etcd.yaml"
MEMBER = "pgrep --list-full --full '^etcd --'"
STANDALONE: dict[str, object] = {
    "staticPodPath": "/etc/kubernetes/manifests",
    "authentication": {"webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
}


def configure(node: Guest, nodes: list[Guest], cluster: str) -> None:
    """Writes kubeadm's configuration. `cluster` is a ClusterConfiguration that ends with etcd's `extraArgs`."""
    peers = ",".join(f"{it.name}=https://{it.address}:2380" for it in nodes)
    flags = {"initial-cluster": peers, **SLOW_FLAGS}
    cluster += "".join(f"      - {json.dumps({'name': name, 'value': value})}\n" for name, value in flags.items())
    version = node.run("kubeadm version --output=short")
    init = {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": node.address},
        "nodeRegistration": {"criSocket": "unix:///run/containerd/containerd.sock"},
    }
    more = f"kubernetesVersion: {version}\nencryptionAlgorithm: ECDSA-P256\n"
    node.write("/etc/kubeadm.yaml", f"{cluster}{more}---\n{json.dumps(init)}\n")


def run_phases(node: Guest, *phases: str) -> None:
    for phase in phases:
        node.run(f"kubeadm init phase {phase} --config=/etc/kubeadm.yaml")


def create_cluster(nodes: list[Guest]) -> Client:
    """Starts etcd 3.6 as kubeadm does, and returns a client with a certificate of that cluster."""
    release = host.etcd_release("3.6")
    push_programs("upstream/etcd", f"{release.name}-0", [release / "etcd"])
    image = f"    imageRepository: {REGISTRY}/upstream\n    imageTag: {release.name}-0\n"
    cluster = (
        f"apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\netcd:\n  local:\n{image}    extraArgs:\n"
    )
    on_all(nodes, lambda it: configure(it, nodes, cluster))
    run_phases(nodes[0], "certs etcd-ca")
    authority = {name: nodes[0].run(f"cat {PKI}/{name}") + "\n" for name in ["ca.crt", "ca.key"]}

    def start(node: Guest) -> None:
        for name, text in authority.items():
            node.write(f"{PKI}/{name}", text)
        run_phases(node, "certs etcd-server", "certs etcd-peer", "certs etcd-healthcheck-client", "etcd local")
        start_kubelet(node, "", STANDALONE)

    on_all(nodes, start)
    Path("client.pem").write_text(nodes[0].run(f"cat {PKI}/healthcheck-client.*") + "\n")
    tls = ssl.create_default_context(cadata=authority["ca.crt"])
    tls.load_cert_chain("client.pem")
    return Client([it.address for it in nodes], tls=tls)


def with_etcdctl(command: str) -> str:
    """Returns a script with the page's variables, and with timeouts for an emulated machine."""
    variables = block(PAGE, "export ETCDCTL_ENDPOINTS").removesuffix("etcdctl check migration\n")
    return f"export PATH=/opt:$PATH ETCDCTL_DIAL_TIMEOUT=30s ETCDCTL_COMMAND_TIMEOUT=30s\n{variables}{command}"


def replace_pod(node: Guest, script: str, is_stele: bool) -> None:
    """Runs a script that changes the manifest, and waits until the new member is healthy."""
    old = node.run(MEMBER).split()[0]
    node.run(script)
    new = node.wait_for(f"{MEMBER} | grep -v '^{old} '")
    # etcd would reject this flag.
    expect(("--act-as-release=auto" in new) == is_stele, f"the wrong server runs: {new}")
    node.wait_for(with_etcdctl("etcdctl endpoint health --cluster"))
    expect(node.run(f"stat --format=%a {MANIFEST}") == "600", "the manifest's mode has changed")


def expect_same_generated_manifest(node: Guest, nodes: list[Guest]) -> None:
    """Checks that the page's ClusterConfiguration yields the manifest that the page's script has edited."""
    edited = node.run(f"cat {MANIFEST}")
    configure(node, nodes, block(PAGE, "kind: ClusterConfiguration"))
    # This phase is the part of `kubeadm upgrade` that generates the manifest.
    run_phases(node, "etcd local")
    generated = node.run(f"cat {MANIFEST}")
    expect(generated == edited, f"kubeadm has generated another manifest:\n{generated}")


def exercise(nodes: list[Guest]) -> str:
    audit = Audit(create_cluster(nodes))
    nodes[0].wait_for(with_etcdctl("etcdctl endpoint health --cluster | grep -c 'is healthy' | grep -x 3"))
    step("etcd runs")
    with audit.writing():
        audit.wait_for_writes(5)
        for node in nodes:
            replace_pod(node, block(PAGE, "crictl pull"), is_stele=True)
            report = node.wait_for(with_etcdctl("etcdctl check migration"))
            step(f"migrated {node.name}:\n{report}")
        expect_same_generated_manifest(nodes[0], nodes)
        step("generated a manifest")
        for node in nodes:
            replace_pod(node, block(PAGE, "cp -p /var/backups/etcd.yaml.before-stele"), is_stele=False)
            step(f"rolled back {node.name}")
        audit.wait_for_writes(5)
    for node in nodes:
        audit.verify(Client([node.address], tls=audit.client.tls))
    return f"3 members migrated from etcd 3.6 and rolled back; {audit.summary()}"


def kubeadm(artifacts: Artifacts) -> str:
    share({"etcdctl": artifacts.unpack_programs() / "etcdctl"})
    start_registry(artifacts)
    nodes = boot_nodes(3)
    step("booted")
    try:
        return exercise(nodes)
    except Exception:
        save_logs(nodes)
        raise
