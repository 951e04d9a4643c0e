"""Guests as Kubernetes nodes, and the registry that they pull images from."""

import json
import shlex
import shutil
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .guest import Guest
from .host import ADDRESS, CACHE, REPOSITORY, TOOLS, until

# The name in the manual's commands. The guests' hosts file leads it to this machine.
REGISTRY = "registry.example.com"
# Three guests on two cores keep no leader with the default timeouts.
SLOW_FLAGS = {"heartbeat-interval": "1000", "election-timeout": "8000"}

CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{REGISTRY}/pause:1"
cni.bin_dir = "/usr/lib/cni"
registry.mirrors."{REGISTRY}".endpoint = ["http://{REGISTRY}"]
containerd.runtimes.runc.runtime_type = "io.containerd.runc.v2"
containerd.runtimes.runc.options.SystemdCgroup = true
"""
# Neither Debian nor conda-forge packages crictl, and the manual only pulls with it.
CRICTL = '#!/bin/sh\n[ "$1" = pull ] && exec ctr --namespace k8s.io images pull --plain-http "$2" >/dev/null\n'


def push(archive: Path, tag: str, name: str) -> None:
    skopeo = [TOOLS / "containers/bin/skopeo", f"--policy={REPOSITORY}/packaging/image/policy.json", "copy", "--quiet"]
    options = ["--all", "--preserve-digests", "--dest-tls-verify=false", "--dest-no-creds"]
    words = [*skopeo, *options, f"oci-archive:{archive}:{tag}", f"docker://{ADDRESS}:80/{name}:{tag}"]
    until("the registry", lambda: [host.run(shlex.join(map(str, words)))], seconds=60)


def push_programs(name: str, tag: str, programs: list[Path]) -> None:
    """Pushes an image that has only static programs. Like Stele's, it runs /usr/local/bin/etcd by default."""
    directory = Path("layer/usr/local/bin")
    directory.mkdir(parents=True)
    for program in programs:
        shutil.copy(program, directory)
    assemble = f"python3 -B {shlex.quote(str(REPOSITORY / 'packaging/image.py'))} --out other.tar --name {name}"
    host.run(f"""tar --create --directory layer . | gzip -1 >layer.tar.gz && rm -r layer
        SOURCE_DATE_EPOCH=0 {assemble} --tags {tag} --version 0 --commit 0 --platform amd64 layer.tar.gz""")
    push(Path("other.tar"), tag, name)


def start_registry(artifacts: Artifacts) -> None:
    storage = {"filesystem": {"rootdirectory": "registry"}}
    Path("registry.yaml").write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": f"{ADDRESS}:80"}})
    )
    host.spawn("registry", CACHE / "debian/docker-registry", "serve", "registry.yaml")
    for tag in artifacts.tags:
        push(artifacts.image, tag, "stele/etcd")
    pause = Path("etcd")
    pause.write_text("#!/usr/local/bin/busybox sh\nexec /usr/local/bin/busybox sleep 1000000\n")
    pause.chmod(0o755)
    push_programs("pause", "1", [pause, CACHE / "debian/busybox"])


def add_service(guest: Guest, name: str, command: str, before: list[str]) -> None:
    lines = ["[Unit]", "After=agent.service containerd.service", "[Service]", "Restart=always", "RestartSec=5"]
    lines += [
        *(f"ExecStartPre={it}" for it in before),
        f"ExecStart={command}",
        "[Install]",
        "WantedBy=multi-user.target",
    ]
    guest.write(f"/etc/systemd/system/{name}.service", "\n".join(lines) + "\n")
    guest.run(f"systemctl enable --now --no-block containerd {name} && sync")


def start_kubelet(guest: Guest, flags: str, settings: dict[str, object]) -> None:
    config = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "cgroupDriver": "systemd"}
    guest.write("/etc/kubelet.json", json.dumps({**config, **settings}))
    guest.write("/etc/containerd/config.toml", CONTAINERD)
    guest.write("/usr/local/bin/crictl", CRICTL)
    guest.run("chmod +x /usr/local/bin/crictl")
    add_service(guest, "kubelet", f"kubelet --config=/etc/kubelet.json --node-ip={guest.address} {flags}", [])


def save_logs(guests: list[Guest]) -> None:
    """Copies the logs of the kubelets and the pods, which would end with the guests."""
    for guest in guests:
        if guest.emulator.poll() is None:
            script = "journalctl --unit kubelet --lines 300; tail -n 300 /var/log/pods/*/*/*.log"
            Path(f"{guest.name}-pods.log").write_text(guest.attempt(script).text)
