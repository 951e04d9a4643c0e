"""The container image under Docker and Podman."""

from .artifacts import Artifacts
from .client import Audit, Client
from .guest import DEBIAN, Guest, share
from .host import REPOSITORY, block, expect, step

COMPOSE_PORTS = [2379, 22379, 32379]


def run_container(guest: Guest, engine: str) -> Audit:
    """Runs the manual's commands. The data must outlive a container that is stopped, and one that is killed."""
    load, run = block("operating/install.md", "docker load").replace("docker ", f"{engine} ").split("\n", 1)
    audit = Audit(Client([guest.address]))
    guest.run(load)
    for command, code in [("stop --time=60", "0"), ("kill", "137"), ("stop --time=60", "0")]:
        guest.run(f"({run}) </dev/null >>/tmp/{engine}.log 2>&1 &")
        audit.write(5)
        audit.verify()
        container = guest.run(f"{engine} ps --quiet 2>/dev/null")
        with audit.writing():
            guest.run(f"{engine} {command} {container}")
        exited = guest.run(f"{engine} wait {container} 2>/dev/null && {engine} rm {container} >/dev/null 2>&1")
        expect(exited == code, f"exit code {exited} after {engine} {command}")
        step(f"{engine} {command}")
    return audit


def run_compose(guest: Guest) -> Audit:
    # The file publishes its ports only on the guest's loopback interface.
    for port in COMPOSE_PORTS:
        forward = f"busybox nc -ll -p {port + 100} -e busybox nc 127.0.0.1 {port}"
        guest.run(f"{forward} </dev/null >/dev/null 2>&1 &")
    clients = [Client([guest.address], port + 100) for port in COMPOSE_PORTS]
    audit = Audit(clients[0])
    for _ in range(2):
        guest.run("docker compose up --wait")
        audit.write(5)
        for client in clients:
            audit.verify(client)
        guest.run("docker compose down")
        step("docker compose")
    return audit


def containers(artifacts: Artifacts, engine: str) -> str:
    share({f"dist/{artifacts.image.name}": artifacts.image, "compose.yaml": REPOSITORY / "compose.yaml"})
    guest = Guest(DEBIAN, memory_mib=2048)
    version = guest.run(f"{engine} --version").split()[2].split("+")[0].rstrip(",")
    if engine == "podman":
        return f"Podman {version}: {run_container(guest, engine).summary()}"
    guest.run("systemctl start docker")
    return f"Docker {version}: {run_container(guest, engine).summary()}; Compose: {run_compose(guest).summary()}"
