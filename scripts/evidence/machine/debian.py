"""The Debian package under systemd."""

from .artifacts import Artifacts
from .client import Audit, Client
from .guest import DEBIAN, Guest, share
from .host import CACHE, block, expect, step, until

PAGE = "operating/install.md"
SETTINGS = "/etc/default/etcd"
LISTEN = "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379\n"
RELEASE_FILE = "/etc/stele-migration/act-as-release"
MAIN_PID = "systemctl show --value --property=MainPID etcd"
# systemd starts etcd.service again whenever it restarts this application.
APPLICATION = """[Unit]
Wants=etcd.service
After=etcd.service
[Service]
ExecStart=/bin/sleep infinity
Restart=always
[Install]
WantedBy=multi-user.target
"""
# This one exits whenever the member stops, so systemd undoes each stop that a package asks for.
CONNECTED_APPLICATION = APPLICATION.replace("[Service]", "StartLimitIntervalSec=0\n[Service]").replace(
    "/bin/sleep infinity", "/bin/bash -c 'exec 3<>/dev/tcp/127.0.0.1/2379; read -u 3'"
)
# An etcd from upstream's archive, with a unit that its administrator has written.
OTHER_UNIT = f"""[Service]
Type=notify
EnvironmentFile={SETTINGS}
ExecStart=/usr/local/bin/etcd --data-dir /srv/other
[Install]
WantedBy=multi-user.target
"""


def boot(artifacts: Artifacts) -> tuple[Guest, Audit]:
    package = artifacts.find("*_amd64.deb")
    share({f"dist/{package.name}": package, "earlier.deb": CACHE / "earlier/stele.deb"})
    guest = Guest(DEBIAN)
    step("booted")
    return guest, Audit(Client([guest.address]))


def expect_service(guest: Guest, audit: Audit, package: str) -> None:
    """Waits until the enabled service runs the program of a package, and checks that it has and accepts writes."""
    guest.wait_for(f"systemctl is-active etcd && cmp /proc/$({MAIN_PID})/exe /usr/bin/etcd")
    guest.run(f"systemctl is-enabled etcd && dpkg --search /usr/bin/etcd | grep '^{package}:'")
    audit.write(5)
    audit.verify()


def boot_without_quorum(guest: Guest) -> None:
    """The boot must end, and the same process must become ready later. Its data is below /usr, as etcd permits."""
    cluster = "a=http://127.0.0.1:2380,b=http://127.0.0.1:3380"
    peer = "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://127.0.0.1:2380"
    guest.write(SETTINGS, f"ETCD_NAME=a\nETCD_DATA_DIR=/usr/local/etcd\nETCD_INITIAL_CLUSTER={cluster}\n{peer}\n")
    guest.run("install -d -o etcd -m 700 /usr/local/etcd")
    guest.reboot()
    waiting = guest.wait_for(f"{MAIN_PID} | grep -vx 0")
    guest.wait_for("systemctl is-active multi-user.target")
    expect(guest.attempt("systemctl is-active etcd").text == "activating", "the member is ready without a quorum")
    guest.run(f"""systemd-run /usr/bin/etcd --name=b --data-dir=/tmp/b --initial-cluster={cluster} \
        --listen-peer-urls=http://127.0.0.1:3380 --initial-advertise-peer-urls=http://127.0.0.1:3380 \
        --listen-client-urls=http://127.0.0.1:3379 --advertise-client-urls=http://127.0.0.1:3379""")
    guest.wait_for("systemctl is-active etcd")
    expect(guest.run(MAIN_PID) == waiting, "systemd has restarted the waiting member")


def restart_hung_member(guest: Guest) -> None:
    """A frozen process ignores SIGTERM. Under the freezer of cgroup v1, it also survives SIGKILL, as on a hung disk."""
    hung = guest.run(MAIN_PID)
    guest.run(f"""mkdir /run/freezer && mount -t cgroup -o freezer none /run/freezer && cd /run/freezer &&
        mkdir hung && echo {hung} >hung/cgroup.procs && echo FROZEN >hung/freezer.state""")
    # The new process cannot become ready while the old one holds the ports.
    guest.attempt("systemctl restart etcd")
    guest.run("echo THAWED >/run/freezer/hung/freezer.state")
    guest.wait_for(f"{MAIN_PID} | grep -vx -e 0 -e {hung}")


def expect_no_start_without_volume(guest: Guest) -> None:
    guest.run("! systemctl start etcd")
    guest.run("test ! -e /srv/volume/member")


def lose_linked_volume(guest: Guest) -> None:
    """The link leads to a mount point in which the member could create its files."""
    guest.run("""systemctl stop etcd
        mke2fs -q -t ext4 /dev/vdb 1G
        install -d -o etcd -m 700 /srv/volume
        mount /dev/vdb /srv/volume
        cp -a /var/lib/etcd/default/. /srv/volume
        umount /srv/volume
        rm -r /var/lib/etcd/default
        ln -s /srv/volume /var/lib/etcd/default
        echo '/dev/vdb /srv/volume ext4 nofail,broken' >>/etc/fstab
        systemctl daemon-reload""")
    expect_no_start_without_volume(guest)
    guest.reboot()
    expect_no_start_without_volume(guest)
    guest.run("systemctl stop etcd && sed -i s/,broken// /etc/fstab")
    # Only the service's dependency mounts the volume.
    dependency = block(PAGE, "RequiresMountsFor").replace("/srv/etcd", "/srv/volume")
    guest.write("/etc/systemd/system/etcd.service.d/volume.conf", dependency)
    guest.run("systemctl daemon-reload && systemctl start etcd")


def install(artifacts: Artifacts) -> str:
    guest, audit = boot(artifacts)
    guest.run(block(PAGE, "apt install ./dist"))
    guest.wait_for("etcdctl endpoint health")
    guest.write(SETTINGS, LISTEN)
    guest.run("systemctl restart etcd")
    expect_service(guest, audit, "stele")
    step("installed")
    with audit.writing():
        guest.reboot()
    expect_service(guest, audit, "stele")
    step("rebooted")
    guest.run(f"apt purge stele && test -e {RELEASE_FILE} && ! systemctl is-active etcd")
    guest.run(block(PAGE, "apt install ./dist"))
    expect_service(guest, audit, "stele")
    step("purged and installed again")
    restart_hung_member(guest)
    expect_service(guest, audit, "stele")
    step("restarted a hung member")
    lose_linked_volume(guest)
    expect_service(guest, audit, "stele")
    step("waited for a linked volume")
    boot_without_quorum(guest)
    return audit.summary()


def install_beside_other_etcd(guest: Guest) -> None:
    """No step of the package may stop or disable a service that runs another program."""
    guest.run("dpkg-deb --extract /srv/packages/etcd-server*.deb /tmp/old && cp /tmp/old/usr/bin/etcd /usr/local/bin")
    guest.write("/lib/systemd/system/etcd.service", OTHER_UNIT)
    guest.run("systemctl enable --now etcd")
    for action in ["--unpack dist/*.deb", "--configure stele", "--install dist/*.deb", "--purge stele"]:
        before = guest.run(MAIN_PID)
        guest.run(f"dpkg {action}")
        expect(guest.run(MAIN_PID) == before, f"dpkg {action} has stopped the other etcd")
        guest.run(f"""systemctl is-enabled etcd
            systemctl restart etcd
            test /proc/$({MAIN_PID})/exe -ef /usr/local/bin/etcd""")
    guest.reboot()
    guest.wait_for("systemctl is-active etcd")
    guest.run("systemctl disable --now etcd && rm /etc/systemd/system/etcd.service /usr/local/bin/etcd")


def interrupt_takeover(guest: Guest) -> None:
    """Runs dpkg's steps one by one. Another unit and a reboot start the member before the last one."""
    guest.run("dpkg --remove etcd-server etcd-client && dpkg --unpack dist/*.deb && systemctl daemon-reload")
    guest.run("systemctl kill --signal=KILL application")
    guest.wait_for("systemctl is-active etcd")
    guest.reboot()
    guest.wait_for("systemctl is-active etcd")
    guest.run("dpkg --configure -a")


def agreed_version(audit: Audit) -> str:
    return until("the cluster version", lambda: audit.client.cluster_version().replace("not_decided", ""))


def link_data_and_connect_application(guest: Guest) -> None:
    guest.write("/etc/systemd/system/application.service", CONNECTED_APPLICATION)
    guest.run("""systemctl daemon-reload && systemctl stop application etcd && mv /var/lib/etcd /srv/etcd &&
        ln -s /srv/etcd /var/lib/etcd && systemctl start etcd application""")


def takeover(artifacts: Artifacts) -> str:
    guest, audit = boot(artifacts)
    guest.write(SETTINGS, LISTEN)
    install_beside_other_etcd(guest)
    step("installed beside another etcd")
    guest.write("/etc/systemd/system/application.service", APPLICATION)
    guest.run("apt install etcd-server etcd-client && systemctl enable --now application")
    expect_service(guest, audit, "etcd-server")
    version = agreed_version(audit)

    def expect_taken_over() -> None:
        expect_service(guest, audit, "stele")
        expect(audit.client.cluster_version() == version, "the cluster version has risen")

    def roll_back() -> None:
        with audit.writing():
            guest.run(block(PAGE, "apt install etcd-server"))
        expect_service(guest, audit, "etcd-server")
        step("rolled back")

    with audit.writing():
        interrupt_takeover(guest)
    expect_taken_over()
    step("interrupted takeover")
    roll_back()
    link_data_and_connect_application(guest)
    with audit.writing():
        guest.run(block(PAGE, "apt install ./dist"))
    expect_taken_over()
    guest.run("apt purge etcd-server etcd-client")
    guest.reboot()
    expect_taken_over()
    step("takeover, purge of etcd, and reboot")
    roll_back()
    return f"2 takeovers from etcd {version.removesuffix('.0')} and 2 rollbacks; {audit.summary()}"


def upgrade(artifacts: Artifacts) -> str:
    guest, audit = boot(artifacts)
    guest.write(SETTINGS, LISTEN)
    guest.run("apt install etcd-server etcd-client")
    expect_service(guest, audit, "etcd-server")

    def install_each(packages: list[str], version: str) -> None:
        for package in packages:
            with audit.writing():
                guest.run(f"dpkg --install {package}")
            expect_service(guest, audit, "stele")
            expect(agreed_version(audit) == version, f"{package} has changed the cluster version")
            step(package)

    install_each(["earlier.deb", "dist/*.deb"], agreed_version(audit))
    # The earlier package has put the release into the settings. Without it, the migration finishes.
    guest.run(f"sed -i /^ETCD_ACT_AS_RELEASE=/d {SETTINGS} && systemctl restart etcd")
    until("the end of the migration", lambda: agreed_version(audit) == "3.7.0")
    install_each(["earlier.deb", "dist/*.deb"], "3.7.0")
    guest.reboot()
    expect_service(guest, audit, "stele")
    release = (CACHE / "earlier/stamp").read_text().strip()
    return f"2 upgrades from release {release} and 1 rollback; {audit.summary()}"
