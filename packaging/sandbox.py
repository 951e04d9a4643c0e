"""Three hosts and their root file systems, for `check.py`.

Everything here changes mounts and networks, so it must run in private namespaces: see `enter`.
"""

import os
import re
import shutil
import socket
import struct
import subprocess
import sys
import threading
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parent.parent
# In memory, and gone with the namespaces.
SCRATCH = Path("/run/scratch")
HOSTS = {"m1": "192.0.2.1", "m2": "192.0.2.2", "m3": "192.0.2.3"}
NAME_SERVER = "192.0.2.254"
DOMAIN = "cluster.test"
# The hosts file has only m1, and DNS only the others, so a cluster needs both.
DNS_RECORDS = {f"{host}.{DOMAIN}": HOSTS[host] for host in ["m2", "m3"]}
NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def tool(tool_set: str, program: str) -> Path:
    return Path(run(REPOSITORY / "scripts/tool.sh", tool_set).strip()) / "bin" / program


def emulator() -> Path:
    return tool("qemu", "qemu-execve-aarch64")


def enter() -> None:
    """Restart this program as PID 1 of new namespaces, without a route to the outside, and create the hosts."""
    if os.environ.get("STELE_SANDBOX") != "entered" or os.getpid() != 1:
        namespaces = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        command = ["unshare", *namespaces, sys.executable, "-B", *sys.argv]
        os.execvpe("unshare", command, {**os.environ, "STELE_SANDBOX": "entered"})
    run("mount", "-t", "tmpfs", "none", "/run")
    SCRATCH.mkdir()
    run("ip", "link", "add", "switch", "up", "type", "bridge")
    run("ip", "address", "add", f"{NAME_SERVER}/24", "dev", "switch")
    for host, address in HOSTS.items():
        run("ip", "netns", "add", host)
        run("ip", "link", "add", host, "up", "master", "switch", "type", "veth", "peer", "name", "eth0", "netns", host)
        run("ip", "-n", host, "address", "add", f"{address}/24", "dev", "eth0")
        for device in ["lo", "eth0"]:
            run("ip", "-n", host, "link", "set", device, "up")
    listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    listener.bind((NAME_SERVER, 53))
    threading.Thread(target=serve_dns, args=[listener], daemon=True).start()


def serve_dns(listener: socket.socket) -> None:
    while True:
        query, client = listener.recvfrom(512)
        listener.sendto(dns_response(query), client)


def dns_response(query: bytes) -> bytes:
    labels, at = [], 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    address = DNS_RECORDS.get(".".join(labels))
    answers = []
    if address and query[at + 1 : at + 3] == b"\0\1":
        # An A record, whose name points to the question's.
        answers.append(struct.pack("!HHHIH", 0xC00C, 1, 1, 60, 4) + socket.inet_aton(address))
    no_error, no_such_name = 0x8580, 0x8583
    header = struct.pack("!HHHHH", no_error if address else no_such_name, 1, len(answers), 0, 0)
    return b"".join([query[:2], header, query[12 : at + 5], *answers])


class Root:
    """An unpacked artifact, with what a container engine would add: read-only, except for /var/lib/etcd."""

    def __init__(self, path: Path, arch: str, bin_dir: str, mounts: dict[str, Path]) -> None:
        self.path, self.bin_dir = path, bin_dir
        self.prefix = [] if arch == NATIVE else self.add_emulator()
        (path / "etc/hosts").write_text(f"127.0.0.1 localhost\n{HOSTS['m1']} m1\n")
        (path / "etc/resolv.conf").write_text(f"search {DOMAIN}\nnameserver {NAME_SERVER}\n")
        mounts = {"dev": Path("/dev"), "proc": Path("/proc"), **mounts}
        for target in mounts:
            (path / target).mkdir(exist_ok=True)
        run("mount", "--bind", "-o", "ro", path, path)
        for target, source in mounts.items():
            run("mount", "--rbind", source, path / target)

    def add_emulator(self) -> list[str]:
        """Copy QEMU and its libraries to where the emulated program does not look. Return its command."""
        qemu = emulator()
        directory = self.path / "emulator"
        directory.mkdir()
        # glibc loads this library when a thread exits, so `ldd` does not list it.
        unwinder = qemu.parent.parent / "lib/libgcc_s.so.1"
        for file in [qemu, unwinder, *re.findall(r"(/\S+) \(0x", run("ldd", qemu))]:
            shutil.copy(file, directory)
        (loader,) = directory.glob("ld-linux*")
        return [f"/emulator/{loader.name}", "--library-path", "/emulator", f"/emulator/{qemu.name}"]

    def command(self, host: str, user: str, environment: dict[str, str], program: str, *args: str) -> list[str]:
        """Return the command that runs a program of this root on a host, with only the given environment."""
        uid, gid = user.split(":")
        variables = [f"{name}={value}" for name, value in environment.items()]
        unshare = shutil.which("unshare") or "unshare"
        jail = [unshare, f"--root={self.path}", "--wd=/var/lib/etcd", f"--setuid={uid}", f"--setgid={gid}"]
        inner = [*self.prefix, f"{self.bin_dir}/{program}", *args]
        return ["ip", "netns", "exec", host, "env", "-i", *variables, *jail, *inner]
