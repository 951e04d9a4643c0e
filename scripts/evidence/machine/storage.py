"""One member in a minimal guest: power cuts, disk errors, and a memory limit."""

import os
import random
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .client import Audit, Client, encode
from .disk import READ, WRITE, Disk, Request, write_some
from .guest import Guest, architecture, share
from .host import Failure, expect, step, until

DATA = "/mnt/data"
CGROUP = "/sys/fs/cgroup/member"
LOCAL = Client(["127.0.0.1"])
PAGE = 4096
# Short timeouts let a lone member elect itself at once.
FLAGS = "--heartbeat-interval=20 --election-timeout=200"
FIRST_START_IMAGES = 60


class Member:
    """A member whose data is on the guest's data disk. Its exit code appears in /exited."""

    def __init__(self, guest: Guest, file_system: str = "ext4") -> None:
        self.guest, self.client = guest, Client([guest.address])
        self.setup = f"""mount -t {file_system} /dev/vdb /mnt
            echo +memory >/sys/fs/cgroup/cgroup.subtree_control
            mkdir {CGROUP}"""
        guest.run(self.setup)

    def start(self, flags: str = "") -> None:
        urls = f"--listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://{self.guest.address}:2379"
        join = f"echo $$ >{CGROUP}/cgroup.procs"
        server = shlex.quote(f"{join} && exec etcd --data-dir={DATA} {urls} {FLAGS} --snapshot-count=50 {flags}")
        self.guest.run(f"rm -f /exited; (set +e; sh -c {server}; echo $? >/exited) </dev/null >/log 2>&1 &")
        until("the start", lambda: self.guest.succeeds("[ -s /exited ] || grep -q 'ready to serve' /log"), pause=0.5)
        self.expect_running()
        self.client.wait_until_ready()

    def expect_running(self) -> None:
        self.guest.run("[ ! -e /exited ] || { tail -n 20 /log; false; }")

    def exit_code(self) -> int:
        return int(self.guest.wait_for("grep . /exited"))

    def stop(self) -> None:
        self.expect_running()
        self.guest.run("killall etcd")
        expect(self.exit_code() == 128 + 15, "the member did not stop cleanly")

    def maintain(self) -> None:
        """Compacts, defragments, and saves and reads a snapshot."""
        revision = self.client.put({"before-maintenance": b""})
        self.guest.run(f"""export ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=9m
            etcdctl compaction --physical {revision}
            etcdctl defrag
            etcdctl snapshot save /mnt/snapshot.db
            etcdutl snapshot status /mnt/snapshot.db
            rm /mnt/snapshot.db""")


def boot(artifacts: Artifacts, system: str, file_system: str) -> tuple[Member, Disk]:
    share({".": artifacts.unpack_image(architecture(system))})
    disk = Disk(file_system)
    return Member(Guest(system, data=disk.drive), file_system), disk


def cut_power(member: Member, disk: Disk) -> None:
    disk.cut_power()
    member.guest.power_off()
    disk.power_on()
    member.guest.boot()
    member.guest.run(member.setup)


def cut_under_load(member: Member, disk: Disk, audit: Audit) -> None:
    with audit.writing(writers=3):
        audit.wait_for_writes(random.randrange(20, 60))
        # The compaction frees pages, and may still be running at the cut.
        member.client.call("kv/compaction", {"revision": member.client.put({"before-compaction": b""})})
        audit.wait_for_writes(random.randrange(1, 30))
        cut_power(member, disk)
    member.start()


@contextmanager
def opened_on_host(server: Path, image: Path) -> Iterator[None]:
    """Runs a server natively on a copy of a disk, which takes a fraction of the time of a boot."""
    host.run(f"cp --sparse=always {image} opened.img && mkdir -p opened && mount -o loop opened.img opened")
    process = host.spawn("opened", server, "--data-dir=opened/data", *FLAGS.split())
    try:
        until(f"a write to {server}", lambda: process.poll() is not None or LOCAL.put({"opened": b""}), 30, pause=0.1)
        expect(process.poll() is None, f"{server} has exited; see opened.log")
        yield
    finally:
        process.kill()
        process.wait()
        host.run("umount opened")


def survive_write_errors(member: Member, disk: Disk, audit: Audit) -> None:
    with audit.writing():
        audit.wait_for_writes(10)
        disk.fails = lambda request: request.kind == WRITE
        expect(member.exit_code() == 1, "a member whose writes fail must exit with code 1")
        cut_power(member, disk)
    member.start()
    audit.verify()


def report_bad_sector(member: Member, disk: Disk) -> None:
    """Makes the middle of a value unreadable. The member must say so, keep running, and not read it in a loop."""
    marker = b"bad sector" * 1000
    bad: set[int] = set()
    failed: list[int] = []

    def fails(request: Request) -> bool:
        pages = range(request.offset // PAGE, -(-(request.offset + request.length) // PAGE))
        if request.kind == WRITE:
            # A disk replaces a bad sector when it is written.
            bad.difference_update(pages)
            bad.update(at for n, at in enumerate(pages) if marker[:100] in request.data[n * PAGE : (n + 1) * PAGE])
        if request.kind != READ or bad.isdisjoint(pages):
            return False
        failed.append(request.offset)
        return True

    disk.fails = fails
    member.client.put({"cold": bytes(200_000) + marker + bytes(200_000)})
    for number in range(8):
        member.client.put({f"later-{number}": bytes(400_000)})
    # Unlike `drop_caches`, a low limit also evicts the pages that the member has mapped.
    evict = f"sync; echo 0 >{CGROUP}/memory.high; echo max >{CGROUP}/memory.high"
    step(member.guest.wait_for(f"{evict}; grep -m 1 'failed to compare records with their checksums' /log"))
    expect(0 < len(failed) < 200, f"the sector was read {len(failed)} times")
    member.client.call("kv/range", {"key": encode("later-7")})
    member.stop()
    member.guest.run("echo 1 >/proc/sys/vm/drop_caches")
    expect(not member.guest.succeeds(f"etcdutl check {DATA}"), "etcdutl check accepts an unreadable database")


def lose_writes_without_syncs(member: Member, disk: Disk, audit: Audit) -> int:
    """The control: returns the number of keys that a power cut takes from a member that does not sync."""
    member.start("--unsafe-no-fsync")
    member.guest.run("sync")
    audit.write(30)
    cut_power(member, disk)
    member.start()
    lost = len(audit.damaged_keys())
    expect(lost > 0, "a power cut loses nothing with --unsafe-no-fsync, so the cuts prove nothing")
    return lost


def disk_faults(artifacts: Artifacts, system: str, file_system: str, cuts: int) -> str:
    member, disk = boot(artifacts, system, file_system)
    kernel = member.guest.run("uname -r | cut -d . -f 1,2")
    page_kib = member.guest.run("grep -m 1 KernelPageSize /proc/self/smaps").split()[1]
    audit = Audit(member.client, sizes=(100, 3000, 40_000), pause=0)
    member.start()
    for number in range(1, cuts + 1):
        cut_under_load(member, disk, audit)
        audit.verify()
        step(f"power cut {number}: {audit.summary()}")
    survive_write_errors(member, disk, audit)
    step("write errors")
    member.maintain()
    member.stop()
    member.guest.run(f"etcdutl check {DATA} && sync")
    with opened_on_host(host.etcd_release("3.7") / "etcd", disk.path):
        audit.verify(LOCAL)
    step("maintenance, and etcd on the same files")
    counts = f"Linux {kernel} with pages of {page_kib} KiB: {cuts} power cuts; {audit.summary()}"
    lost = lose_writes_without_syncs(member, disk, audit)
    report_bad_sector(member, disk)
    return f"{counts}; without syncs, {lost} lost"


def starts_on(server: Path, image: Path) -> bool:
    try:
        with opened_on_host(server, image):
            return True
    except Failure as failure:
        step(str(failure))
        return False


def first_start(artifacts: Artifacts) -> str:
    """Records the writes of a first start, and starts both servers on what a cut before each flush can leave."""
    member, disk = boot(artifacts, "linux-6.1", "ext4")
    member.guest.run("sync")
    with disk.lock:
        host.run(f"cp --sparse=always {disk.path} before.img")
        flushes = disk.flushes = []
    member.start()
    member.client.put({"first": b""})
    member.guest.power_off()
    step(f"the start has {len(flushes)} flushes")
    servers = [host.etcd_release("3.7") / "etcd", artifacts.unpack_programs() / "etcd"]
    before, repetitions = os.open("before.img", os.O_RDWR), -(-FIRST_START_IMAGES // len(flushes))
    failed: list[int] = []
    for number, writes in enumerate(flushes):
        for _ in range(repetitions):
            host.run("cp --sparse=always before.img cut.img")
            with open("cut.img", "r+b") as cut:
                write_some(cut.fileno(), writes, random.choice([0.5, 0.9, 1]))
            failed += [number for server in servers if not starts_on(server, Path("cut.img"))]
        write_some(before, writes, 1)
    expect(not failed, f"a server does not start after a cut during these flushes: {failed}")
    return f"etcd 3.7 and Stele start on {repetitions * len(flushes)} images, cut at each of {len(flushes)} flushes"


def memory_limit(artifacts: Artifacts) -> str:
    """Runs a member at the limit that the page on sizing allows for the smallest memory budget."""
    keys, size, batch = 25_600, 15_000, 64
    limit = 150 * keys + 2 * (64 << 20)
    expect("150 bytes × number of keys + 2 × memory budget" in host.block("operating/sizing.md", "budget"), "new rule")
    host.run("truncate --size=4G empty.img && mkfs.ext4 -q empty.img")
    value = os.urandom(size)
    with opened_on_host(artifacts.unpack_programs() / "etcd", Path("empty.img")):
        for first in range(0, keys, batch):
            LOCAL.put({f"large/{number:05}": value for number in range(first, first + batch)})
    share({".": artifacts.unpack_image("amd64")})
    member = Member(Guest("linux-6.1", data="file=opened.img,format=raw,cache=unsafe"))
    member.guest.run(f"echo {limit} >{CGROUP}/memory.max")
    member.start()
    step("started")
    audit = Audit(member.client, sizes=(size,), pause=0.1)
    with audit.writing():
        expect(sum(found == value for _, _, found in member.client.scan("large/")) == keys, "a list lacks values")
        step("listed")
        member.maintain()
    member.stop()
    member.start()
    audit.verify()
    events = dict(line.split() for line in member.guest.run(f"cat {CGROUP}/memory.events").splitlines())
    expect(events["max"] != "0" and events["oom"] == "0", f"the limit must be reached, without an OOM: {events}")
    file_size = int(member.guest.run(f"stat -c %s {DATA}/member/snap/db"))
    return f"a database of {file_size >> 20} MiB at a limit of {limit >> 20} MiB, no OOM; {audit.summary()}"
