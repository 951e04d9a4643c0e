"""Test the artifacts of `just package`: run a cluster from each.

usage: python3 packaging/check.py DIR

This needs root, `ip`, `unshare` and `openssl`. arm64 runs under QEMU.
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import sandbox
from sandbox import HOSTS, NATIVE, REPOSITORY, SCRATCH, Root, run, tool

# An ID that the image's /etc/passwd does not have.
USER = "60:60"
# Emulated members on a loaded machine start slowly.
TIMEOUT_SECONDS = 180
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
KINDS = ["image", "etcd archive", "stele archive", "deb"]
CLIENT = {"ETCDCTL_CACERT": "/tls/ca.crt", "ETCDCTL_CERT": "/tls/m1.crt", "ETCDCTL_KEY": "/tls/m1.key"}


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected!r}, got {actual!r}")


def new_directory(mode: int = 0o755) -> Path:
    path = Path(tempfile.mkdtemp(dir=SCRATCH))
    path.chmod(mode)
    return path


def issue_certificates() -> Path:
    """Return a directory with a CA and one certificate per host, which has only the host's name."""
    tls = new_directory()
    for name in ["ca", *HOSTS]:
        key = tls / f"{name}.key"
        run("openssl", "genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256", "-out", key)
        key.chmod(0o644)
        leaf = ["-CA", f"{tls}/ca.crt", "-CAkey", f"{tls}/ca.key", "-addext", "basicConstraints=CA:FALSE"]
        leaf += ["-addext", f"subjectAltName=DNS:{name}", "-addext", "extendedKeyUsage=serverAuth,clientAuth"]
        request = ["-x509", "-new", "-key", str(key), "-subj", f"/CN={name}", "-out", f"{tls}/{name}.crt"]
        run("openssl", "req", *request, *(leaf if name != "ca" else []))
    return tls


class Artifacts:
    """The files that SHA256SUMS lists."""

    def __init__(self, directory: Path) -> None:
        subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=directory, check=True)
        self.files = [directory / line.split()[1] for line in (directory / "SHA256SUMS").read_text().splitlines()]
        self.architectures = [arch for arch in MACHINES if any(file.match(f"*_{arch}.deb") for file in self.files)]
        self.release = self.find(f"etcd-v*-{self.architectures[0]}.tar.gz").name.split("-")[1].removeprefix("v")
        self.tls = issue_certificates()
        self.unpacked = new_directory()

    def find(self, pattern: str) -> Path:
        (file,) = [file for file in self.files if file.match(pattern)]
        return file

    def pull(self, arch: str, tag: str) -> tuple[list[Path], str]:
        """Return the layers and the PATH of the image. skopeo verifies the archive."""
        blobs = self.unpacked / f"{arch}-{tag}"
        if not blobs.exists():
            policy = REPOSITORY / "packaging/image/policy.json"
            skopeo = [str(tool("containers", "skopeo")), f"--policy={policy}", f"--tmpdir={self.unpacked}"]
            source = f"oci-archive:{self.find('*-image.tar')}:{tag}"
            run(*skopeo, f"--override-arch={arch}", "copy", "--quiet", source, f"dir:{blobs}")
        manifest = json.loads((blobs / "manifest.json").read_bytes())
        descriptors = [manifest["config"], *manifest["layers"]]
        config, *layers = [blobs / descriptor["digest"].removeprefix("sha256:") for descriptor in descriptors]
        image = json.loads(config.read_bytes())
        expect(image["architecture"], arch)
        return layers, dict(variable.split("=") for variable in image["config"]["Env"])["PATH"]

    def unpack(self, kind: str, arch: str, volume: Path) -> Root:
        """Unpack an artifact into a root that has only the image's first layer, which is glibc 2.28."""
        (base, top), bin_dir = self.pull(arch, self.release)
        path = new_directory()
        run("tar", "-xzf", base, "-C", path)
        if kind == "image":
            run("tar", "-xzf", top, "-C", path)
        elif kind == "etcd archive":
            bin_dir = f"/etcd-v{self.release}-linux-{arch}"
            run("tar", "-xzf", self.find(f"{bin_dir[1:]}.tar.gz"), "-C", path)
        elif kind == "stele archive":
            bin_dir = "/usr/bin"
            run("tar", "-xzf", self.find(f"*-{MACHINES[arch]}-linux.tar.gz"), "--strip-components=1", "-C", path)
        else:
            bin_dir = "/usr/bin"
            run("ar", "x", f"--output={self.unpacked}", self.find(f"*_{arch}.deb"))
            run("tar", "-xzf", self.unpacked / "data.tar.gz", "-C", path)
        for program in ["etcd", "etcdctl", "etcdutl"]:
            if bytes(REPOSITORY / "target") in (path / bin_dir[1:] / program).read_bytes():
                raise AssertionError(f"{program} contains a path of the build machine")
        # An engine copies the mode of the mount point to a new volume.
        shutil.copymode(path / "var/lib/etcd", volume)
        return Root(path, arch, bin_dir, {"var/lib/etcd": volume, "tls": self.tls})


@dataclass
class Member:
    host: str
    root: Root
    environment: dict[str, str]

    def execute(self, environment: dict[str, str], *command: str) -> str:
        """Run a tool on the member's host until it succeeds, and return its output."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            line = self.root.command(self.host, USER, environment, *command)
            result = subprocess.run(line, check=False, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
            if result.returncode == 0:
                return result.stdout
            if time.monotonic() > deadline:
                raise AssertionError(f"{' '.join(command):.200} on {self.host}: {result.stderr}")
            time.sleep(0.2)

    def etcdctl(self, host: str, *args: str) -> str:
        return self.execute(CLIENT, "etcdctl", f"--endpoints=https://{host}:2379", *args)


def tls_member(host: str, root: Root) -> Member:
    settings = {
        "NAME": host,
        "LISTEN_CLIENT_URLS": "https://0.0.0.0:2379",
        "LISTEN_PEER_URLS": "https://0.0.0.0:2380",
        "ADVERTISE_CLIENT_URLS": f"https://{host}:2379",
        "INITIAL_ADVERTISE_PEER_URLS": f"https://{host}:2380",
        "INITIAL_CLUSTER": ",".join(f"{peer}=https://{peer}:2380" for peer in HOSTS),
    }
    for side in ["", "PEER_"]:
        settings[f"{side}CERT_FILE"] = f"/tls/{host}.crt"
        settings[f"{side}KEY_FILE"] = f"/tls/{host}.key"
        settings[f"{side}TRUSTED_CA_FILE"] = "/tls/ca.crt"
        settings[f"{side}CLIENT_CERT_AUTH"] = "true"
    return Member(host, root, {f"ETCD_{name}": value for name, value in settings.items()})


@contextmanager
def running(members: list[Member]) -> Iterator[None]:
    """Start the members, and expect a clean shutdown. After a failure, the end of the sandbox kills them."""
    logs = new_directory()
    processes = []
    for member in members:
        with (logs / member.host).open("w") as log:
            command = member.root.command(member.host, USER, member.environment, "etcd")
            processes.append(subprocess.Popen(command, stdout=log, stderr=log))
    try:
        yield
        for process in processes:
            expect(process.poll(), None)
            process.terminate()
            expect(process.wait(TIMEOUT_SECONDS), -signal.SIGTERM)
    except BaseException:
        for file in sorted(logs.iterdir()):
            print(f"--- {file.name}", *file.read_text().splitlines()[-20:], sep="\n", file=sys.stderr)
        raise


def exercise(members: list[Member], prefix: str) -> None:
    """Write through each member, read from all, and verify each member's snapshot on the next host."""
    # The values span several database pages.
    values = {member.host: member.host * 10_000 for member in members}
    for member in members:
        expect(member.etcdctl(member.host, "put", prefix + member.host, values[member.host]), "OK\n")
    for member, neighbor in zip(members, members[1:] + members[:1], strict=True):
        found = neighbor.etcdctl(member.host, "get", "--prefix", prefix, "--print-value-only")
        expect(found.split(), list(values.values()))
        snapshot = f"{prefix}{member.host}.db"
        neighbor.etcdctl(member.host, "snapshot", "save", snapshot)
        status = json.loads(neighbor.execute({}, "etcdutl", "-w", "json", "snapshot", "status", snapshot))
        expect(status["revision"] > len(members), True)
    hashes = [json.loads(member.etcdctl(member.host, "-w", "json", "endpoint", "hashkv")) for member in members]
    expect(len({report["HashKV"]["hash"] for (report,) in hashes}), 1)


def check_artifact(artifacts: Artifacts, kind: str, arch: str) -> None:
    root = artifacts.unpack(kind, arch, new_directory())
    members = [tls_member(host, root) for host in HOSTS]
    expect(members[0].execute({}, "etcd", "--version").splitlines()[0], f"etcd Version: {artifacts.release}")
    with running(members):
        exercise(members, "key-")


def check_mixed_cluster(artifacts: Artifacts) -> None:
    """Run two arm64 members with an amd64 member. Then restart each on its data with the other architecture."""
    volume = new_directory()
    amd64, arm64 = [artifacts.unpack("image", arch, volume) for arch in ["amd64", "arm64"]]
    members = [tls_member("m1", arm64), tls_member("m2", arm64), tls_member("m3", amd64)]
    with running(members):
        exercise(members, "before-")
    members = [tls_member("m1", amd64), tls_member("m2", amd64), tls_member("m3", arm64)]
    with running(members):
        exercise(members, "after-")
        for member in members:
            expect(len(member.etcdctl(member.host, "get", "--prefix", "before-", "--keys-only").split()), len(HOSTS))


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0 or not all(map(shutil.which, ["ip", "unshare", "openssl"])):
        raise SystemExit(__doc__)
    # The sandbox has no network, so install the tools first.
    tool("containers", "skopeo")
    if NATIVE != "arm64":
        sandbox.emulator()
    os.umask(0o022)
    sandbox.enter()

    artifacts = Artifacts(Path(sys.argv[1]).resolve())
    for arch in artifacts.architectures:
        for kind in KINDS:
            check_artifact(artifacts, kind, arch)
            print(f"ok: {kind} for {arch}", flush=True)
    if len(artifacts.architectures) > 1:
        check_mixed_cluster(artifacts)
        print("ok: arm64 and amd64 in one cluster")


if __name__ == "__main__":
    main()
