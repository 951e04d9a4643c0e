"""The production checklist on three guests with the Debian package. This machine is the administrator's."""

import os
import re
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import host
from .artifacts import Artifacts
from .guest import DEBIAN, Guest, on_all, share
from .host import block, expect, step, until
from .nodes import SLOW_FLAGS

PAGE = "operating/checklist.md"
ADMIN = ". etcd-cluster/admin/etcdctl.env"
MAIN_PID = "systemctl show --value --property=MainPID etcd"
DATA = "/var/lib/etcd/default"
# The guests have no SSH server, so this hands the command and its input to their agent.
SSH = f"""#!{sys.executable} -B
import sys
sys.path.insert(0, {str(Path(__file__).resolve().parents[1])!r})
from machine.guest import send
result = send(sys.argv[1].removeprefix("root@"), "cd /root\\n" + " ".join(sys.argv[2:]), sys.stdin.buffer.read())
print(result.text)
sys.exit(result.code)
"""


def prepare_administrator(artifacts: Artifacts) -> None:
    programs = artifacts.unpack_programs()
    (programs / "ssh").write_text(SSH)
    (programs / "ssh").chmod(0o755)
    os.environ["PATH"] = f"{programs}:{os.environ['PATH']}"
    os.environ.update(ETCDCTL_DIAL_TIMEOUT="30s", ETCDCTL_COMMAND_TIMEOUT="30s")


def install_package(guest: Guest) -> None:
    guest.run(block("operating/install.md", "apt install ./dist"))
    guest.wait_for("etcdctl put single member")
    guest.run("etcdctl del single")
    guest.run("test -e /etc/stele-migration/act-as-release")


def synchronize_clock(guest: Guest) -> None:
    """A guest reads its clock at the boot, and only in whole seconds."""
    guest.run(f"date --set @{time.time():.3f}")


def page_commands(containing: str) -> str:
    """Returns a block of the page with the guests' addresses. They share no volume, so it has no backups."""
    commands = block(PAGE, containing).replace("10.0.0.", "192.0.2.1")
    return re.sub(r" --backup-url \S+", "", commands)


def follow(arguments: str) -> None:
    """Runs a command of etcdutl, and the steps that it prints."""
    commands = re.findall(r"^ {5}(.*)$", host.run(f"etcdutl {arguments}"), re.MULTILINE)
    expect(bool(commands), f"etcdutl {arguments} has printed no steps")
    host.run("\n".join(commands))


def wait_for(commands: str) -> str:
    return until(commands, lambda: [host.run(f"{ADMIN}\n{commands}")])[0]


def expect_healthy(guests: list[Guest]) -> None:
    wait_for("etcdctl endpoint health")
    for guest in guests:
        synchronize_clock(guest)
    status = wait_for(page_commands("etcdctl status"))
    expect("migration" not in status.lower(), f"a new cluster counts as a migration:\n{status}")


def expect_refusals(guest: Guest) -> None:
    """A member that has keys, or settings in a drop-in, is left alone."""
    drop_in = "/etc/systemd/system/etcd.service.d/own.conf"
    add_drop_in = f"printf '[Service]\\nEnvironment=ETCD_NAME=own\\n' | install -D -m 644 /dev/stdin {drop_in}"
    process = guest.run(MAIN_PID)
    for change, message, undo in [
        ("etcdctl put used yes", "not a single member without keys", "etcdctl del used"),
        (add_drop_in, "shows other settings", f"rm {drop_in}"),
    ]:
        guest.run(f"{change}\nsystemctl daemon-reload")
        output = host.run(page_commands("install.sh"))
        expect(message in output and ": started" not in output, f"the installation was not refused:\n{output}")
        guest.run(f"{undo}\nsystemctl daemon-reload\ntest ! -e /etc/etcd")
    expect(guest.run(MAIN_PID) == process, "a refused installation has restarted the member")


def set_up(guests: list[Guest]) -> None:
    host.run(page_commands("etcdutl init m1="))
    for settings in Path("etcd-cluster").glob("*/etcd.env"):
        with settings.open("a") as file:
            file.writelines(f"ETCD_{flag.upper().replace('-', '_')}={value}\n" for flag, value in SLOW_FLAGS.items())
    expect_refusals(guests[0])
    # After a failure, the wait would never end.
    output = host.run(page_commands("install.sh"))
    expect(output.count(": started") == len(guests), f"not all members have started:\n{output}")
    host.run(page_commands("etcdctl endpoint health"))
    host.run(page_commands("STATE=existing"))
    expect_healthy(guests)
    for guest in guests:
        guest.run(f"""grep -qa single {DATA}.before-*/member/wal/*.wal
            grep -x ETCD_INITIAL_CLUSTER_STATE=existing /etc/default/etcd
            test "$(stat -c '%U %a' /etc/etcd/*.key | uniq)" = 'etcd 600'
            test ! -e ~root/etcd-init""")


def renew(guests: list[Guest]) -> None:
    processes = [guest.run(MAIN_PID) for guest in guests]
    follow("cert renew --valid-for 1000d")
    for guest in guests:
        for port in [2379, 2380]:
            served = f"openssl s_client -connect {guest.address}:{port} 2>&1"
            wait_for(f"{served} | openssl x509 -checkend {999 * 86400} | grep 'will not expire'")
    expect(processes == [guest.run(MAIN_PID) for guest in guests], "the renewal has restarted a member")


def checklist(artifacts: Artifacts) -> str:
    package = artifacts.find("*_amd64.deb")
    share({f"dist/{package.name}": package})
    prepare_administrator(artifacts)
    with ThreadPoolExecutor() as pool:
        guests = list(pool.map(lambda number: Guest(DEBIAN, number), [1, 2, 3]))
    on_all(guests, install_package)
    step("installed the package")
    set_up(guests)
    step("formed the cluster")

    follow("cert issue app")
    as_app = ". etcd-cluster/users/app/etcdctl.env && etcdctl"
    wait_for(f"{as_app} put /app/color blue")
    wait_for(f"{as_app} put /other/color blue 2>&1 | grep 'permission denied'")
    renew(guests)
    step("added a user, and renewed the certificates")

    guests[0].run("dpkg --install dist/*.deb && test ! -e /etc/stele-migration/act-as-release")
    on_all(guests, Guest.reboot)
    expect_healthy(guests)
    wait_for(f"{as_app} get /app/color | grep -x blue")
    step("reinstalled the package, and rebooted")

    guests[2].run(f"systemctl stop etcd && rm -r {DATA} && systemctl start --no-block etcd")
    expect_healthy(guests)
    return "3 single members became a cluster with TLS; 1 renewal, 3 reboots and 1 lost volume"
