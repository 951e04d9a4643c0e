"""Guests under QEMU's software emulation. `prepare.sh` builds their systems, and `agent.sh` runs their commands."""

import shutil
import socket
import subprocess
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import host
from .host import CACHE, TIMEOUT_SECONDS, Result, expect, until

DEBIAN = "debian"
EMULATORS = {
    "amd64": ["qemu-system-x86_64", "-cpu", "Westmere"],
    "arm64": ["qemu-system-aarch64", "-machine", "virt", "-cpu", "neoverse-n1"],
}
CONSOLES = {"amd64": "ttyS0", "arm64": "ttyAMA0"}
# The kernel must not take a slow emulator for a broken timer. The other options save time.
KERNEL_OPTIONS = (
    "no_timer_check tsc=reliable quiet net.ifnames=0 mitigations=off cryptomgr.notests norandmaps apparmor=0 "
    "fsck.mode=skip panic=-1"
)


def architecture(system: str) -> str:
    return "arm64" if system.endswith("-arm64") else "amd64"


def share(files: dict[str, Path]) -> None:
    """Creates the read-only disk that the suite's guests have at /opt. The keys are paths on that disk."""
    for name, source in files.items():
        target = Path("shared", name)
        target.parent.mkdir(parents=True, exist_ok=True)
        if source.is_dir():
            shutil.copytree(source, target, symlinks=True, dirs_exist_ok=True)
        else:
            shutil.copy(source, target)
    host.run("mkdir -p shared && mke2fs -q -t ext4 -O ^has_journal -d shared shared.img 2G && rm -r shared")


def send(address: str, script: str, stdin: bytes) -> Result:
    """Runs a script in /opt of the guest at an address, with `sh -e`."""
    with socket.create_connection((address, 7000), timeout=30) as connection:
        connection.settimeout(TIMEOUT_SECONDS)
        line = f"set -e\n{script}".replace("\\", "\\\\").replace("\n", "\\n")
        connection.sendall(f"{line}\n".encode() + stdin)
        connection.shutdown(socket.SHUT_WR)
        text, _, code = connection.makefile("rb").read().decode(errors="replace").rpartition("\n")
    expect(code.isdigit(), f"{address} has closed the connection during: {script}")
    return Result(int(code), text.strip())


class Guest:
    """A machine with one core. Its data disk is /dev/vdb, and is empty unless `data` is a QEMU drive."""

    def __init__(self, system: str, number: int = 1, memory_mib: int = 1024, data: str = "") -> None:
        self.name, self.address = f"node{number}", f"192.0.2.{10 + number}"
        arch, files = architecture(system), CACHE / system
        host.run(f"ip tuntap add {self.name} mode tap && ip link set {self.name} master switch up")
        if not data:
            host.run(f"qemu-img create -q -f qcow2 {self.name}-data.img 200G")
            data = f"file={self.name}-data.img,cache=unsafe,discard=on,detect-zeroes=unmap"
        drives = ["file=shared.img,format=raw,readonly=on", data]
        options = f"{KERNEL_OPTIONS} console={CONSOLES[arch]} address={self.address}"
        if system == DEBIAN:
            overlay = ["-f", "qcow2", "-F", "raw", "-b", str(files / "root.img"), f"{self.name}-root.img"]
            subprocess.run(["qemu-img", "create", "-q", *overlay], check=True)
            drives.append(f"file={self.name}-root.img,cache=unsafe")
            options += f" root=/dev/vdc rw systemd.hostname={self.name}"
        self.command = [
            *EMULATORS[arch],
            *["-accel", "tcg", "-m", str(memory_mib), "-nodefaults", "-no-reboot", "-display", "none"],
            *["-serial", "stdio", "-kernel", str(files / "kernel"), "-initrd", str(files / "initrd")],
            *["-append", options, "-device", "virtio-rng-pci"],
            *["-netdev", f"tap,id=net,ifname={self.name},script=no,downscript=no"],
            *["-device", f"virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:0{number}"],
            *[word for drive in drives for word in ["-drive", f"{drive},if=virtio"]],
        ]
        self.boot()

    def boot(self) -> None:
        self.emulator = host.spawn(self.name, *self.command)
        until(f"the boot of {self.name}", lambda: self.emulator.poll() is not None or self.succeeds("true"), pause=0.5)
        expect(self.emulator.poll() is None, f"{self.name} has stopped during its boot; see {self.name}.log")

    def power_off(self) -> None:
        self.emulator.kill()
        self.emulator.wait()

    def reboot(self) -> None:
        self.run("(sleep 1; systemctl reboot) </dev/null >/dev/null 2>&1 &")
        self.emulator.wait(TIMEOUT_SECONDS)
        self.boot()

    def attempt(self, script: str, stdin: bytes = b"") -> Result:
        return send(self.address, script, stdin)

    def run(self, script: str, stdin: bytes = b"") -> str:
        return self.attempt(script, stdin).checked(script)

    def succeeds(self, script: str) -> bool:
        return self.attempt(script).code == 0

    def wait_for(self, script: str) -> str:
        """Repeats a script until it succeeds, and returns its output."""
        return until(f"a command on {self.name}", lambda: [self.run(script)])[0]

    def write(self, path: str, text: str) -> None:
        self.run(f"mkdir -p $(dirname {path}) && cat >{path}", text.encode())


def boot_nodes(count: int) -> list[Guest]:
    with ThreadPoolExecutor(count) as pool:
        return list(pool.map(lambda number: Guest(DEBIAN, number, memory_mib=3072), range(1, count + 1)))


def on_all(guests: Sequence[Guest], work: Callable[[Guest], object]) -> None:
    with ThreadPoolExecutor(len(guests)) as pool:
        list(pool.map(work, guests))
