"""A Kubernetes cluster. Its control plane runs natively on Stele, and its nodes are guests."""

import json
import os
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .client import Json
from .guest import Guest, on_all
from .host import ADDRESS, TOOLS, until
from .nodes import add_service, start_kubelet

SERVICES = "10.96.0.0/16"
VOLUMES_PER_NODE = 4
# kubeadm's TTL and cache, which decide how long the old address of a pod is served.
COREFILE = f""".:53 {{
bind {ADDRESS}
kubernetes cluster.local in-addr.arpa {{
kubeconfig admin.conf test
ttl 30
}}
cache 30
}}
"""


def apply(*objects: Json) -> None:
    host.run("kubectl apply --filename -", json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}).encode())


def start_control_plane(artifacts: Artifacts) -> None:
    """Starts the components with one certificate, which is the CA, the server's, and every client's."""
    programs = artifacts.unpack_programs()
    os.environ["PATH"] = f"{programs}:{TOOLS}/kubernetes/bin:{TOOLS}/dns/bin:{os.environ['PATH']}"
    os.environ.update(HOME=os.getcwd(), KUBECONFIG=os.path.abspath("admin.conf"))
    host.run(f"""openssl req -x509 -newkey rsa:2048 -nodes -keyout all.key -out all.crt \
            -subj /O=system:masters/CN=test -addext subjectAltName=IP:{ADDRESS}
        kubectl config set-cluster test --server=https://{ADDRESS}:6443 --certificate-authority=all.crt --embed-certs
        kubectl config set-credentials test --client-certificate=all.crt --client-key=all.key --embed-certs
        kubectl config set-context test --cluster=test --user=test
        kubectl config use-context test""")
    host.spawn("store", "etcd", "--data-dir=store")
    server = f"""kube-apiserver --etcd-servers=http://localhost:2379 --advertise-address={ADDRESS}
        --client-ca-file=all.crt --tls-cert-file=all.crt --tls-private-key-file=all.key --authorization-mode=RBAC
        --service-cluster-ip-range={SERVICES} --service-account-issuer=https://{ADDRESS}
        --service-account-key-file=all.crt --service-account-signing-key-file=all.key
        --kubelet-client-certificate=all.crt --kubelet-client-key=all.key
        --kubelet-preferred-address-types=InternalIP"""
    host.spawn("kube-apiserver", *server.split())
    until("the API server", lambda: host.run("kubectl get --raw /readyz"))
    common = ["--kubeconfig=admin.conf", "--leader-elect=false", "--secure-port=0"]
    host.spawn(
        "controllers", "kube-controller-manager", *common, "--root-ca-file=all.crt", "--flex-volume-plugin-dir=."
    )
    host.spawn("scheduler", "kube-scheduler", *common)
    Path("Corefile").write_text(COREFILE)
    host.spawn("dns", "coredns")


def pod_subnet(guest: Guest) -> str:
    return f"10.244.{guest.address.rpartition('.')[2]}.0/24"


def join(guest: Guest, nodes: list[Guest]) -> None:
    bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True}
    plugins = [{**bridge, "ipam": {"type": "host-local", "subnet": pod_subnet(guest)}}]
    guest.write("/etc/cni/net.d/pods.conflist", json.dumps({"cniVersion": "0.4.0", "name": "pods", "plugins": plugins}))
    for name in ["admin.conf", "all.crt"]:
        guest.write(f"/etc/{name}", Path(name).read_text())
    # The kubelet formats and mounts these partitions itself, as it does a cloud's disks.
    guest.run("sfdisk --quiet --label gpt /dev/vdb", b",16G\n" * VOLUMES_PER_NODE)
    settings: Json = {"clusterDNS": [ADDRESS], "clusterDomain": "cluster.local"}
    settings["authentication"] = {"x509": {"clientCAFile": "/etc/all.crt"}}
    start_kubelet(guest, "--kubeconfig=/etc/admin.conf", settings)
    routes = [f"ip route replace {pod_subnet(it)} via {it.address}" for it in nodes if it is not guest]
    add_service(guest, "kube-proxy", "kube-proxy --kubeconfig=/etc/admin.conf --cluster-cidr=10.244.0.0/16", routes)
    host.run(f"ip route add {pod_subnet(guest)} via {guest.address}")


def volume(guest: Guest, partition: int) -> Json:
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [guest.name]}
    spec = {
        "capacity": {"storage": "16Gi"},
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": "local",
        "local": {"path": f"/dev/vdb{partition}", "fsType": "ext4"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    metadata = {"name": f"{guest.name}-{partition}"}
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}


def start_cluster(artifacts: Artifacts, nodes: list[Guest]) -> None:
    """Returns when the nodes are ready. This machine then reaches the Services through the first node."""
    start_control_plane(artifacts)
    on_all(nodes, lambda it: join(it, nodes))
    metadata = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    storage: Json = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata}
    storage.update(provisioner="kubernetes.io/no-provisioner", volumeBindingMode="WaitForFirstConsumer")
    apply(storage, *(volume(it, partition) for it in nodes for partition in range(1, VOLUMES_PER_NODE + 1)))
    host.run(f"""ip route add {SERVICES} via {nodes[0].address}
        kubectl label namespace default pod-security.kubernetes.io/enforce=restricted""")
    names = " ".join(f"node/{it.name}" for it in nodes)
    until("the nodes", lambda: host.run(f"kubectl wait --for=condition=Ready {names}"))
