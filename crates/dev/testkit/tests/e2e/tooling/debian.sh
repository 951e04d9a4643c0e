#!/usr/bin/env bash
# The Debian package on a machine that runs etcd 3.4 from another package. `package.rs` runs this in
# private mount and PID namespaces. The machine is an in-memory overlay of this one, with the real
# apt and dpkg, and a stand-in for systemd.
set -euo pipefail
export PATH=/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C DEBIAN_FRONTEND=noninteractive TMPDIR=/tmp
drop_ins=/etc/systemd/system/etcd.service.d
block=$drop_ins/stele-takeover.conf
adjustments=$drop_ins/00-stele-linked-state.conf

enter_overlay() {
  [ "$$" = 1 ] && [ "$(id -u)" = 0 ] || exit 1
  hash apt dpkg-deb useradd setsid
  local root=$SCRATCH/root
  mount -t tmpfs none "$SCRATCH"
  mkdir "$SCRATCH"/{upper,work,root}
  mount -t overlay overlay -o "lowerdir=/,upperdir=$SCRATCH/upper,workdir=$SCRATCH/work" "$root"
  mount --rbind /dev "$root/dev"
  mount -t proc proc "$root/proc"
  # An etcd that is installed on this machine would change the scenario.
  [ ! -e "$root/var/lib/etcd" ] && [ ! -e "$root/usr/bin/etcd" ] && [ ! -e "$root/etc/default/etcd" ] || exit 1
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

install_systemctl() {
  mkdir -p /run/systemd/system /etc/systemd/system /usr/lib/systemd/system/etcd.service.d
  # The package must not look at this machine's port 2379.
  echo "Environment=ETCD_LISTEN_CLIENT_URLS=$CLIENT_URL" >/usr/lib/systemd/system/etcd.service.d/address.conf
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
  ! grep -qsx InaccessiblePaths=-/usr/bin/etcd /etc/systemd/system/etcd.service.d/*.conf || exit 1
  # Only a command with the prefix + runs as root.
  sed -n 's/^ExecStartPre=+//p; s|^ExecStartPre=|chroot --userspec=etcd:etcd / |p' \
    /etc/systemd/system/etcd.service.d/*.conf 2>/dev/null | sh -e || exit 1
  install -d -o etcd -g etcd -m 700 /var/lib/etcd
  set -a
  ETCD_DATA_DIR=/var/lib/etcd/default ETCD_HEARTBEAT_INTERVAL=10 ETCD_ELECTION_TIMEOUT=100
  ETCD_LISTEN_CLIENT_URLS=$CLIENT_URL ETCD_ADVERTISE_CLIENT_URLS=$CLIENT_URL ETCD_LISTEN_PEER_URLS=$PEER_URL
  [ ! -e /etc/default/etcd ] || . /etc/default/etcd
  setsid chroot --userspec=etcd:etcd / /usr/bin/etcd $DAEMON_ARGS </dev/null >>/test/etcd.log 2>&1 &
  echo $! >/test/pid
}
echo "$*" >>/test/calls
case " $* " in
  *" is-enabled "*) [ -e /test/enabled ] && echo enabled ;;
  *" is-active "*) is_running ;;
  *"=FragmentPath /srv/volume "*) echo /etc/systemd/system/srv-volume.mount ;;
  *" show "*) if is_running; then cat /test/pid; else echo 0; fi ;;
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
  script postinst 'id etcd || useradd --system --user-group etcd'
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

ctl() { ETCDCTL_API=3 /test/etcdctl --endpoints "$CLIENT_URL" "$@"; }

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

expect_setting() { [ "$(grep -c ACT_AS /etc/default/etcd)" = "$1" ]; }

replace_purge_and_roll_back() {
  apt-get install etcd-server etcd-client
  # The file does not end with a line break.
  printf 'ETCD_DATA_DIR="/var/lib/etcd/my data"\nETCD_NAME=mine' >>/etc/default/etcd
  systemctl enable etcd
  systemctl restart etcd
  retry ctl put key value
  retry grep -q 'capabilities for version 3.4' etcd.log

  touch application
  bash -ec "$INSTALL"
  expect_member stele
  grep -x ETCD_ACT_AS_RELEASE=3.4 /etc/default/etcd
  touch application
  bash -ec "$ROLL_BACK"
  expect_member etcd-server
  expect_setting 0

  # dpkg removes the old package after it has unpacked the new one.
  install -d -m 750 /etc/systemd/system/etcd.service.d
  dpkg --unpack dist/*.deb
  # Another unit that wants the service must not start it before the release is set.
  ! systemctl start etcd || exit 1
  dpkg --configure stele
  dpkg --purge etcd-server
  systemctl restart etcd
  expect_member stele
  expect_setting 1
  bash -ec "$ROLL_BACK"
  expect_member etcd-server
  [ -z "$(dpkg-divert --list stele)" ]
}

replace_and_purge_in_one_step() {
  apt-get install --purge ./dist/*.deb
  expect_member stele
}

# Runs the package's script as for a first installation, without a service.
reconfigure() {
  run_script preinst install
  run_script postinst configure
}

run_script() { "$(dpkg-query --control-path stele "$1")" "${@:2}"; }

obey_the_policy_and_never_wait_for_a_quorum() {
  : >calls
  run_script postinst configure 0.0.1
  reconfigure
  [ "$(grep -c start calls)" = 2 ] && [ "$(grep start calls | grep -c -e --no-block)" = 2 ] || exit 1
  expect_member stele

  printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
  chmod +x /usr/sbin/policy-rc.d
  expect_only_enabling
  rm /usr/sbin/policy-rc.d
  # An image build.
  rm -r /run/systemd/system
  expect_only_enabling
  mkdir /run/systemd/system
}

# Upgrades, removes and installs.
expect_only_enabling() {
  : >calls
  run_script postinst configure 0.0.1
  run_script prerm remove
  reconfigure
  [ "$(grep -v -e daemon-reload -e reset-failed -e show -e is-enabled calls | xargs)" = 'disable etcd.service enable etcd.service' ]
}

find_the_data_through_all_settings() {
  systemctl stop etcd
  rm -r /run/systemd/system
  mkdir -p /srv
  mv '/var/lib/etcd/my data' /srv/data
  mv /srv/data/member/wal /srv/wal

  echo 'DAEMON_ARGS=--data-dir /srv/data --wal-dir=/srv/wal' >/etc/default/etcd
  run_script postinst configure 0.0.1
  expect_setting 0
  reconfigure
  reconfigure
  expect_setting 1

  rm /etc/default/etcd
  mkdir -p /etc/systemd/system/etcd.service.d
  echo 'Environment="ETCD_DATA_DIR=/srv/data" ETCD_WAL_DIR=/srv/wal' >/etc/systemd/system/etcd.service.d/mine.conf
  reconfigure
  expect_setting 1

  echo 'DAEMON_ARGS="--config-file /test/config"' >/etc/default/etcd
  printf '%s\n' '# Mine' --- "data-dir: '/srv/data'" 'wal-dir: /srv/wal # fast' >config
  reconfigure
  [ "$(sed -n 3p config)" = 'act-as-release: "3.4"' ]
  echo '{"data-dir": "/srv/data", "wal-dir": "/srv/wal"}' >config
  reconfigure
  grep '^{"act-as-release": "3.4","data-dir"' config
  expect_setting 0
}

allow_a_linked_state_directory() {
  mv /var/lib/etcd /srv/state
  ln -s /srv/state /var/lib/etcd
  run_script postinst configure 0.0.1
  grep -x StateDirectory= $adjustments
  rm /var/lib/etcd
  mv /srv/state /var/lib/etcd
  run_script postinst configure 0.0.1
  [ ! -e $adjustments ]

  mv /srv/data '/srv/100% data'
  ln -s '100% data' /srv/data
  run_script postinst configure 0.0.1
  ! hash systemd-escape || grep '^Wants=.*srv-100\\x25\\x20data.mount' $adjustments
  printf '#!/bin/sh\nmount /srv/data\n' >open-volume
  echo ExecStartPre=+/test/open-volume >$drop_ins/case.conf
  run_script postinst configure 0.0.1
  ! grep -s ^Wants= $adjustments || exit 1
  rm $drop_ins/case.conf
  # The link can move to another volume.
  ! grep -s Requires $adjustments || exit 1
  rm /srv/data
  mv '/srv/100% data' /srv/data
}

start_again_after_an_aborted_removal() {
  run_script prerm remove
  run_script postinst abort-remove
  expect_member stele
}

manage_only_a_service_that_runs_the_packaged_program() {
  local command unit=/etc/systemd/system/etcd.service
  printf '#!/bin/sh\nexec /usr/bin/etcd\n' >wrapper
  ln -s /usr/bin/etcd link
  for command in '/test/etcd --name etcd' '/usr/bin/docker run image /usr/bin/etcd'; do
    echo "ExecStart=$command" >$unit
    : >calls
    run_script preinst install
    [ ! -e $block ]
    run_script postinst configure
    run_script postinst configure 0.0.1
    run_script prerm remove
    ! grep -v daemon-reload calls || exit 1
  done
  for command in -/usr/bin/etcd /test/link /test/wrapper; do
    echo "ExecStart=$command" >$unit
    run_script preinst install
    grep ^ExecStartPre=+ $block
    # This holds even if a later drop-in resets ExecStartPre.
    grep ^InaccessiblePaths= $block
    rm $block
  done
  rm $unit /var/lib/misc/stele.installing
}

set_the_release_whatever_a_wrapper_seems_to_run() {
  install /bin/true /usr/local/bin/etcd
  for command in 'systemctl is-active docker -q; exec /usr/bin/etcd' 'PATH=/usr/bin exec etcd'; do
    : >/etc/default/etcd
    echo "ExecStart=/bin/sh -c '$command'" >$drop_ins/case.conf
    reconfigure
    expect_setting 1
  done
  rm /usr/local/bin/etcd $drop_ins/case.conf
}

expand_the_names_of_environment_files() {
  echo ETCD_DATA_DIR=/srv/unused >/etc/default/etcd
  echo ETCD_DATA_DIR=/srv/data >"$(uname -n).env"
  echo 'EnvironmentFile=/test/%H.e*' >$drop_ins/case.conf
  reconfigure
  expect_setting 1
  rm $drop_ins/case.conf
}

block_only_the_packaged_program_behind_a_wrapper() {
  echo ETCD_DATA_DIR=/srv/unused >/etc/default/etcd
  echo "ExecStart=/bin/sh -c '. /test/settings; exec /opt/server'" >$drop_ins/case.conf
  reconfigure
  grep ^InaccessiblePaths= $block
  ! unshare --mount true || { ! grep ^ExecStartPre $block && [ -e enabled ]; } || exit 1
  rm $block $drop_ins/case.conf
}

take_no_bound_directory_for_a_new_member() {
  echo ETCD_DATA_DIR=/srv/unused >/etc/default/etcd
  echo BindPaths=/srv/data:/srv/unused >$drop_ins/case.conf
  reconfigure
  rm $block $drop_ins/case.conf
}

lift_a_block_that_a_running_member_has_passed() {
  echo 0::/system.slice/etcd.service >cgroup
  mount --bind cgroup "/proc/$(cat pid)/cgroup"
  echo '[Service]' >$block
  run_script postinst configure 0.0.1
  expect_member stele
}

give_stop_hooks_their_time() {
  echo 'ExecStop=/bin/sleep 25' >$drop_ins/case.conf
  run_script postinst configure 0.0.1
  grep -x TimeoutStopSec=90 $adjustments
  [ "$(sed -n 's/^JobRunningTimeoutSec=//p' $adjustments)" -gt $((5 * 90)) ]
  rm $drop_ins/case.conf
}

check_the_volume_after_the_steps_of_the_administrator() {
  local check
  ! grep ^ExecStartPre /usr/lib/systemd/system/etcd.service || exit 1
  check=$(sed -n 's/^ExecStartPre=+//p' "$(printf '%s\n' $drop_ins/{*,zz-mount.conf} | sort | tail -n 1)")
  mkdir /srv/volume
  ln -s volume /srv/late-link
  echo 'data-dir: /srv/late-link' >late.yaml
  ! ETCD_CONFIG_FILE=/test/late.yaml sh -c "$check" || exit 1
  mount -t tmpfs none /srv/volume
  ETCD_CONFIG_FILE=/test/late.yaml sh -c "$check"
}

leave_the_directory_of_another_etcd_alone() {
  install -d -o nobody /var/lib/etcd/member
  printf '%s\n' ETCD_DATA_DIR=/srv/unused ETCD_LISTEN_CLIENT_URLS= >/etc/default/etcd
  mkdir /run/systemd/system
  reconfigure | grep 'another etcd'
  grep -x StateDirectory= $adjustments
  [ ! -e pid ]
  rmdir /var/lib/etcd/member /run/systemd/system
}

# These run only the scripts, while Debian's package is installed and its member runs.
set_the_release_of_a_member_in_another_unit() {
  echo 0::/system.slice/system-etcd.slice/etcd@main.service >cgroup
  mount --bind cgroup "/proc/$(cat pid)/cgroup"
  control/preinst install
  umount "/proc/$(cat pid)/cgroup"
  grep -x Environment=ETCD_ACT_AS_RELEASE=3.4 /etc/systemd/system/etcd@main.service.d/*.conf
  control/postrm abort-install
}

keep_an_edited_unit_and_resume_its_server() {
  echo ExecStart=/test/etcd >>/lib/systemd/system/etcd.service
  systemctl disable etcd
  : >calls
  control/preinst install
  control/postinst configure
  grep -x ExecStart=/test/etcd /etc/systemd/system/etcd.service
  grep 'start etcd.service' calls
  [ ! -e enabled ]
  control/postrm abort-install
  rm /etc/systemd/system/etcd.service
  sed -i /^ExecStart/d /lib/systemd/system/etcd.service
  cp etcd-server/DEBIAN/postrm "$(dpkg-query --control-path etcd-server postrm)"
}

keep_a_handwritten_unit() {
  echo ExecStart=/opt/server >/lib/systemd/system/etcd.service
  rm /etc/systemd/system/etcd.service.d/mine.conf
  # Only the script runs, because another unpacking would take long.
  control/preinst install
  grep -x ExecStart=/opt/server /etc/systemd/system/etcd.service
  [ ! -e /etc/systemd/system/etcd.service.d/stele-takeover.conf ]
}

expect_no_start() {
  touch /test/enabled
  reconfigure 2>&1 | grep 'was not started' >advice
  ! systemctl start etcd || exit 1
  [ ! -e /test/pid ] && [ ! -e /test/enabled ] || exit 1
}

stay_stopped_if_the_data_cannot_be_found_or_read() {
  mkdir /run/systemd/system
  echo 'name: mine' >config
  local setting units=/etc/systemd/system/etcd.service.d
  ln -s /unmounted/data /srv/dangling
  for setting in ETCD_DATA_DIR=/srv/dangling 'ETCD_DATA_DIR=/srv/${NAME}' ETCD_DATA_DIR=/srv/%H ETCD_DATA_DIR=srv/data \
    ETCD_WAL_DIR=wal ETCD_CONFIG_FILE=/test/config 'ETCD_CONFIG_FILE=/test/$NAME'; do
    echo "$setting" >/etc/default/etcd
    expect_no_start
  done
  : >/etc/default/etcd
  echo garbage >/srv/data/member/snap/db
  expect_no_start
  echo 'ExecStart=/usr/bin/etcd $OPTIONS' >$units/mine.conf
  expect_no_start
  echo ETCD_DATA_DIR=/srv/unused >/etc/default/etcd
  expect_no_start
  echo ETCD_DATA_DIR=/var/lib/etcd/new >/etc/default/etcd
  sh -c "$(sed "s/.*and run '\(.*\)'\.$/\1/" advice)"
  retry ctl put key value
  run_script preinst install
  dpkg --purge stele
  [ -d /srv/data/member ] && [ "$(ls $units)" = mine.conf ] || exit 1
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
set_the_release_of_a_member_in_another_unit
keep_an_edited_unit_and_resume_its_server
replace_and_purge_in_one_step
obey_the_policy_and_never_wait_for_a_quorum
start_again_after_an_aborted_removal
lift_a_block_that_a_running_member_has_passed
manage_only_a_service_that_runs_the_packaged_program
find_the_data_through_all_settings
allow_a_linked_state_directory
set_the_release_whatever_a_wrapper_seems_to_run
expand_the_names_of_environment_files
block_only_the_packaged_program_behind_a_wrapper
take_no_bound_directory_for_a_new_member
give_stop_hooks_their_time
check_the_volume_after_the_steps_of_the_administrator
leave_the_directory_of_another_etcd_alone
stay_stopped_if_the_data_cannot_be_found_or_read
keep_a_handwritten_unit
