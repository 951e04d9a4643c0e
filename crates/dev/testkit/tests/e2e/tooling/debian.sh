#!/usr/bin/env bash
# The Debian package on a machine that runs etcd 3.4 from another package. `package.rs` runs this in
# private mount, network and PID namespaces. The machine is an in-memory overlay of this one, with the real
# apt and dpkg, and a stand-in for systemd.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive TMPDIR=/tmp
drop_ins=/etc/systemd/system/etcd.service.d
unit=/etc/systemd/system/etcd.service
release_file=/etc/stele-migration/act-as-release
release_bind=$drop_ins/zz-stele-release-file.conf

enter_overlay() {
  [ "$$" = 1 ] && [ "$(id -u)" = 0 ] || exit 1
  hash apt dpkg-deb useradd setsid ip
  ip link set lo up
  local root=$SCRATCH/root
  mount -t tmpfs none "$SCRATCH"
  mkdir "$SCRATCH"/{upper,work,root}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$SCRATCH/upper,workdir=$SCRATCH/work" "$root"
  mount --rbind /dev "$root/dev"
  mount -t proc proc "$root/proc"
  # An etcd that is installed on this machine would change the scenario.
  [ ! -e "$root/var/lib/etcd" ] && [ ! -e "$root/usr/bin/etcd" ] && [ ! -e "$root/etc/default/etcd" ] || exit 1
  rm -f "$root$release_file"
  if [ "${1:-}" = probe ]; then
    rm -rf "$root"/var/lib/apt/lists/*
    exec chroot "$root" apt-get check
  fi
  mkdir -p "$root/test/dist"
  cp "$PACKAGE" "$root/test/dist/"
  cp "$OLD_ETCD" "$OLD_ETCDCTL" "$0" "$root/test/"
  exec chroot "$root" bash /test/debian.sh inside
}

# Otherwise each of the many runs of apt and dpkg reads this machine's database, or decompresses the package.
speed_up_dpkg() {
  dpkg-query --show --showformat 'Package: ${Package}\nStatus: ${Status}\nVersion: ${Version}\nArchitecture: all
Maintainer: test\nDescription: stand-in\n\n' {libc6,libgcc-s1}:"$(dpkg --print-architecture)" passwd >status
  mount -t tmpfs none /var/lib/dpkg
  mkdir /var/lib/dpkg/{info,updates}
  touch /var/lib/dpkg/info/{libc6,libgcc-s1,passwd}.list
  mv status /var/lib/dpkg
  dpkg-deb --raw-extract dist/*.deb unpacked
  ! hash strip || strip unpacked/usr/bin/*
  dpkg-deb -Znone --build unpacked dist/*.deb
  mv unpacked/DEBIAN control
  rm -r unpacked
}

# The stand-in reads no unit. The service runs the command in /test/command, and has the stop hooks in /test/hooks
# and the mounts in /test/sandbox.
install_systemctl() {
  mkdir -p /run/systemd/system /etc/systemd/system
  echo /usr/bin/etcd >./command
  touch hooks sandbox
  cat >/usr/bin/systemctl <<'END'
#!/bin/bash
# The main thread can be a zombie while another one still holds the ports.
is_running() { [ -e /test/pid ] && grep -qs '^State:\s*[^Z[:space:]]' "/proc/$(cat /test/pid)"/task/*/status; }
stop() {
  ! is_running || kill "$(cat /test/pid)"
  while is_running; do sleep 0.05; done
  rm -f /test/pid
}
start() {
  ! is_running || return 0
  [ -f /lib/systemd/system/etcd.service ] || [ -f /usr/lib/systemd/system/etcd.service ] || exit 5
  [ ! -e /etc/systemd/system/etcd.service.d/stele-takeover.conf ] || exit 1
  set -a
  ETCD_DATA_DIR=/var/lib/etcd/default ETCD_HEARTBEAT_INTERVAL=10 ETCD_ELECTION_TIMEOUT=100
  [ ! -e /etc/default/etcd ] || . /etc/default/etcd
  setsid chroot --userspec=etcd:etcd / $(cat /test/command) </dev/null >>/test/etcd.log 2>&1 &
  echo $! >/test/pid
  until ! is_running || [[ $(readlink /proc/$!/exe) = */etcd ]]; do sleep 0.05; done
}
echo "$*" >>/test/calls
case " $* " in
  *" is-enabled "*) [ -e /test/enabled ] && echo enabled ;;
  *" is-active "*) is_running ;;
  *"=MainPID "*) if is_running; then cat /test/pid; else echo 0; fi ;;
  *"=ExecStart "*) echo "{ path=$(cut -d ' ' -f 1 /test/command) ; argv[]=$(cat /test/command) }" ;;
  *"=ExecStop,ExecStopPost "*) sed 's/.*/{ path=& }/' /test/hooks ;;
  *",TemporaryFileSystem,"*) cat /test/sandbox ;;
  *" enable "*) touch /test/enabled; [[ $* != *--now* ]] || start ;;
  *" disable "*) rm -f /test/enabled; [[ $* != *--now* ]] || stop ;;
  *" try-restart "*) if is_running; then stop; start; fi ;;
  *" restart "*) stop; start ;;
  *" start "*) start ;;
  # An application that wants the service undoes one stop.
  *" stop "*) stop; if rm /test/application 2>/dev/null; then start; fi ;;
esac
END
  chmod +x /usr/bin/systemctl
}

# Builds a package with one binary, and the files that are already in its directory.
publish() {
  local name=$1 binary=$2
  install -D "$binary" "$name/usr/bin/$binary"
  mkdir -p "$name/DEBIAN"
  printf '%s\n' "Package: $name" 'Version: 3.4.16' 'Architecture: all' 'Maintainer: test <test@example.com>' \
    'Description: stand-in' >"$name/DEBIAN/control"
  dpkg-deb -Znone --build "$name" "repository/$name.deb"
}

# The server's package does what Debian's does when it is installed, removed and purged.
publish_old_packages() {
  mkdir -p repository etcd-server/{DEBIAN,etc/default,lib/systemd/system}
  echo '# Settings' >etcd-server/etc/default/etcd
  echo '[Service]' >etcd-server/lib/systemd/system/etcd.service
  echo /etc/default/etcd >etcd-server/DEBIAN/conffiles
  script() { printf '#!/bin/sh\n%s\n' "$2" >"etcd-server/DEBIAN/$1" && chmod 755 "etcd-server/DEBIAN/$1"; }
  script postinst 'id etcd || useradd --system --user-group etcd; install -d -o etcd -m 700 /var/lib/etcd'
  script prerm 'systemctl stop etcd'
  script postrm 'if [ "$1" = purge ]; then rm -rf /var/lib/etcd /test/enabled; userdel --force etcd; fi'
  publish etcd-server etcd
  publish etcd-client etcdctl
  for deb in repository/*.deb; do
    dpkg-deb --field "$deb"
    printf '%s\n' "Filename: ${deb#*/}" "Size: $(stat -c %s "$deb")" "SHA256: $(sha256sum <"$deb" | cut -c -64)" ''
  done >repository/Packages
  rm -rf /etc/apt/sources.list.d/* /etc/apt/apt.conf.d/* /var/lib/apt/lists/* /var/lib/man-db/auto-update /usr/sbin/policy-rc.d
  echo 'deb [trusted=yes] file:/test/repository ./' >/etc/apt/sources.list
  echo 'APT::Get::Assume-Yes "true"; APT::Sandbox::User "root"; Dpkg::Use-Pty "false";
    Dpkg::Options { "--force-confold"; };' >/etc/apt/apt.conf
  apt-get update
}

ctl() { ETCDCTL_API=3 /test/etcdctl "$@"; }

retry() {
  for _ in $(seq 600); do
    if "$@"; then return; fi
    sleep 0.1
  done
  false
}

# Checks that the service is enabled, runs the binary of a package, and has the data.
expect_member() {
  systemctl is-enabled etcd
  retry ctl put probe "$1"
  [ "$(ctl get key --print-value-only)" = value ]
  [ "$(dpkg-query --search /usr/bin/etcd)" = "$1: /usr/bin/etcd" ]
  cmp "/proc/$(cat /test/pid)/exe" /usr/bin/etcd
  grep -q '^ETCD_NAME=mine$' /etc/default/etcd
  id etcd
}

expect_release() { retry sh -c "ETCDCTL_API=3 /test/etcdctl endpoint status | grep -F ', $1.'"; }

replace_purge_and_roll_back() {
  apt-get install etcd-server etcd-client
  printf '%s\n' 'ETCD_DATA_DIR="/var/lib/etcd/my data"' ETCD_NAME=mine >>/etc/default/etcd
  cp /etc/default/etcd settings
  systemctl enable etcd
  systemctl restart etcd
  retry ctl put key value
  retry grep -q 'capabilities for version 3.4' etcd.log

  touch application
  bash -ec "$INSTALL"
  expect_member stele
  expect_release 3.4
  touch application
  bash -ec "$ROLL_BACK"
  expect_member etcd-server
  dpkg --purge stele
  # A copy of the program may depend on the file.
  rm $release_file

  # dpkg removes the old package after it has unpacked the new one.
  (umask 077 && dpkg --unpack dist/*.deb)
  grep -q "=-${release_file%/*}$" $release_bind
  # Another unit that wants the service can start it before the package is configured.
  systemctl start etcd
  expect_release 3.4
  dpkg --configure stele
  [ ! -e $release_bind ]
  dpkg --purge etcd-server
  systemctl restart etcd
  expect_member stele
  bash -ec "$ROLL_BACK"
  expect_member etcd-server
  cmp settings /etc/default/etcd
  [ -z "$(dpkg-divert --list stele)" ]
}

# This runs only the scripts, while Debian's package is installed.
keep_an_edited_unit_and_resume_its_server() {
  echo ExecStart=/test/etcd | tee -a /lib/systemd/system/etcd.service | cut -d = -f 2 >./command
  systemctl disable --now etcd
  control/preinst install
  control/postinst configure
  grep -x ExecStart=/test/etcd $unit
  retry ctl put probe other
  [ ! -e enabled ]
  control/postrm abort-install
  rm $unit
  sed -i /^ExecStart/d /lib/systemd/system/etcd.service
  cp etcd-server/DEBIAN/postrm "$(dpkg-query --control-path etcd-server postrm)"
  echo /usr/bin/etcd >./command
  systemctl restart etcd
}

replace_and_purge_in_one_step() {
  apt-get install --purge ./dist/*.deb
  expect_member stele
}

run_script() { "$(dpkg-query --control-path stele "$1")" "${@:2}"; }

install_again() {
  run_script preinst install
  run_script postinst configure
}

upgrade() {
  run_script preinst upgrade 0.1.2
  run_script postinst configure 0.1.2
}

# Prints the commands that have changed the service since `calls` was emptied.
actions() { grep -v -e daemon-reload -e reset-failed -e show -e is-enabled calls | sed 's/ etcd.service//' | xargs; }

obey_the_policy_and_never_wait_for_a_quorum() {
  : >calls
  upgrade
  [ "$(actions)" = '--no-block try-restart' ]
  systemctl stop etcd
  : >calls
  install_again
  [ "$(actions)" = 'enable --no-block start' ]
  expect_member stele

  printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
  chmod +x /usr/sbin/policy-rc.d
  expect_only_enabling
  rm /usr/sbin/policy-rc.d
  # An image build.
  rm -r /run/systemd/system
  expect_only_enabling
  # Its chroot may lack /proc, and so /dev/stdin.
  rm $release_file
  mount -t tmpfs none /proc
  install_again
  umount /proc
  [ "$(cat $release_file)" = auto ]
  mkdir /run/systemd/system
}

expect_only_enabling() {
  : >calls
  upgrade
  run_script prerm remove
  install_again
  [ "$(actions)" = 'disable enable' ]
}

start_again_after_an_aborted_removal() {
  run_script prerm remove
  run_script postinst abort-remove
  expect_member stele
}

# Release 0.1.2 had no release file. It wrote a setting, or else blocked and disabled the service.
keep_the_release_in_an_upgrade() {
  rm $release_file
  echo ETCD_ACT_AS_RELEASE=3.4 >>/etc/default/etcd
  upgrade
  expect_release 3.4
  [ ! -e $release_file ]
  cp settings /etc/default/etcd

  for leftover in $drop_ins/stele-takeover.conf /var/lib/misc/stele.installing; do
    systemctl disable --now etcd
    rm -f $release_file
    install -D /dev/null "$leftover"
    upgrade
    expect_member stele
    expect_release 3.4
  done
}

finish_the_migration_for_good() {
  rm $release_file
  upgrade
  expect_release 3.7
  expect_member stele
}

manage_only_a_service_that_runs_the_packaged_program() {
  touch $unit
  # Only the running process shows what a wrapper starts.
  echo /usr/bin/nice /usr/bin/etcd >./command
  systemctl restart etcd
  : >calls
  upgrade
  run_script prerm remove
  [ "$(actions)" = '--no-block try-restart disable stop' ]
  expect_no_action
  echo ETCD_DATA_DIR=/var/lib/etcd/other >/etc/default/etcd
  for command in /test/etcd '/usr/bin/nice /test/etcd'; do
    echo "$command" >./command
    expect_no_action
    systemctl start etcd
    retry ctl put probe other
    expect_no_action
    systemctl stop etcd
  done
  # The administrator has changed the unit, but has not restarted the service yet.
  systemctl start etcd
  echo /usr/bin/etcd >./command
  expect_no_action
  systemctl stop etcd
  rm $unit
}

expect_no_action() {
  : >calls
  install_again
  upgrade
  run_script prerm remove
  [ -z "$(actions)" ]
}

give_stop_hooks_their_time() {
  local file=$drop_ins/00-stele-stop-timeouts.conf
  echo /bin/sleep >hooks
  upgrade
  grep -x TimeoutStopSec=90 $file
  [ "$(sed -n 's/^JobRunningTimeoutSec=//p' $file)" -gt $((5 * 90)) ]
  : >hooks
  upgrade
  [ ! -e $file ]
}

show_the_release_file_in_a_sandbox() {
  echo /etc:ro >sandbox
  upgrade
  [ -e $release_bind ]
  # systemd also reports the package's own mount.
  echo "-${release_file%/*}:${release_file%/*}:rbind" >sandbox
  upgrade
  [ ! -e $release_bind ]
}

leave_the_port_to_another_etcd() {
  ./etcd --data-dir /test/other >>etcd.log 2>&1 &
  retry ctl put probe other
  : >calls
  install_again
  [ -z "$(actions)" ]
  kill $!
}

keep_the_data_and_a_handwritten_unit() {
  dpkg --purge stele
  [ -d '/var/lib/etcd/my data/member' ] && [ -e $release_file ] && [ ! -e $drop_ins ] || exit 1
  echo ExecStart=/opt/server >/lib/systemd/system/etcd.service
  # Only the script runs, because another unpacking would take long.
  control/preinst install
  grep -x ExecStart=/opt/server $unit
}

[ "${1:-}" = inside ] || enter_overlay "$@"
# Everything below changes the system that it runs on.
[ "$$" = 1 ] && [ "$0" = /test/debian.sh ] || exit 1
cd /test
trap 'tail -n 15 etcd.log' EXIT
set -x
speed_up_dpkg
install_systemctl
publish_old_packages
replace_purge_and_roll_back
keep_an_edited_unit_and_resume_its_server
replace_and_purge_in_one_step
obey_the_policy_and_never_wait_for_a_quorum
start_again_after_an_aborted_removal
keep_the_release_in_an_upgrade
finish_the_migration_for_good
manage_only_a_service_that_runs_the_packaged_program
give_stop_hooks_their_time
show_the_release_file_in_a_sandbox
leave_the_port_to_another_etcd
keep_the_data_and_a_handwritten_unit
