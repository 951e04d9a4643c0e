"""The Helm chart on three kubelets, with the commands of its page in the manual."""

import base64
import json
import shlex
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .client import Audit, Client
from .control_plane import start_cluster
from .guest import Guest, boot_nodes, share
from .host import expect, step, until
from .nodes import SLOW_FLAGS, save_logs, start_registry

PAGE = "operating/helm.md"
# The only change to the page's commands: the installation also gets the values for an emulated machine.
HELM = 'helm() { if [ "$1" = install ]; then set -- "$@" --values=slow.yaml; fi; command helm "$@"; }'
SLOW_VALUES = {
    "extraArgs": [*(f"--{name}={value}" for name, value in SLOW_FLAGS.items()), "--bcrypt-cost=4"],
    "extraEnv": [{"name": f"ETCDCTL_{name}_TIMEOUT", "value": "1m"} for name in ["DIAL", "COMMAND"]],
}


def follow(containing: str) -> str:
    """Runs a block of the page, with the function `ctl` that the page defines."""
    return host.run("\n".join([HELM, host.block(PAGE, "ctl() {"), host.block(PAGE, containing)]))


def get(resource: str, path: str) -> str:
    return host.run(f"kubectl get {resource} --output={shlex.quote(f'jsonpath={path}')}")


def pod_ids() -> set[str]:
    return set(get("pods --selector=apps.kubernetes.io/pod-index", "{.items[*].metadata.uid}").split())


def member_ids() -> set[str]:
    """Waits until all members are ready, and returns their IDs."""

    def listed() -> set[str]:
        lines = follow("kubectl rollout status statefulset/etcd\nctl member list").splitlines()
        rows = [line.split(", ") for line in lines if ", " in line]
        members = {row[2]: row[0] for row in rows if row[1] == "started" and row[-1] == "false"}
        expect(len(rows) == 3 and set(members) == {"etcd-0", "etcd-1", "etcd-2"}, f"the members are {rows}")
        return set(members.values())

    return until("three voters", listed)


def install(artifacts: Artifacts) -> Audit:
    chart = shlex.quote(str(artifacts.find("*.tgz")))
    host.run(f"mkdir -p packaging/helm && tar --extract --file {chart} --directory packaging/helm")
    Path("slow.yaml").write_text(json.dumps(SLOW_VALUES))
    host.run(host.block(PAGE, "cat > auth.yaml"))
    follow("--set auth.secretName")
    member_ids()
    password = base64.b64decode(get("secret etcd-auth", "{.data.app-password}")).decode()
    return Audit(Client([get("service etcd", "{.spec.clusterIP}")], login={"name": "app", "password": password}))


def restart(audit: Audit) -> int:
    """Restarts the pods one by one, and returns the number of connections that were made meanwhile."""
    before = pod_ids()
    audit.wait_for_writes(5)
    audit.errors.clear()
    connections = len(audit.acknowledged)
    follow("kubectl rollout restart")
    expect(before.isdisjoint(pod_ids()), "a pod was not replaced")
    refused = [it for it in audit.errors if isinstance(it, ConnectionRefusedError)]
    step(f"restarted, with these errors: {audit.errors}")
    expect(not refused, f"the rollout has refused {len(refused)} connections")
    return len(audit.acknowledged) + len(audit.errors) - connections


def replace_volume() -> None:
    before = member_ids()
    follow("kubectl delete pvc data-etcd-1")
    added = until("a new member", lambda: member_ids() - before)
    expect(len(added) == 1, f"{len(added)} members were replaced")


def cut_node(node: Guest, audit: Audit) -> None:
    before = member_ids()
    node.power_off()
    audit.wait_for_writes(10)
    node.boot()
    # The pod's status stays as it was until its kubelet is back.
    node.wait_for("pgrep --full /usr/local/bin/etcd.--")
    expect(member_ids() == before, "a power cut has replaced a member")


def exercise(artifacts: Artifacts, nodes: list[Guest]) -> str:
    audit = install(artifacts)
    step("installed")
    with audit.writing():
        connections = restart(audit)
        replace_volume()
        step("replaced a volume")
        # The first node routes this machine's connections to the Service.
        cut_node(nodes[-1], audit)
        step("cut a node's power")
        host.run("kubectl delete pod etcd-0 etcd-1 etcd-2")
        member_ids()
        audit.wait_for_writes(5)
        step("deleted all pods")
    audit.verify()
    follow("helm test etcd")
    follow("kubectl port-forward")
    return f"a rollout refused none of {connections:,} connections; {audit.summary()}"


def chart(artifacts: Artifacts) -> str:
    share({})
    start_registry(artifacts)
    nodes = boot_nodes(3)
    step("booted")
    try:
        start_cluster(artifacts, nodes)
        step("the nodes are ready")
        return exercise(artifacts, nodes)
    except Exception:
        Path("cluster.log").write_text(host.attempt("kubectl describe pods; kubectl get events").text)
        save_logs(nodes)
        raise
