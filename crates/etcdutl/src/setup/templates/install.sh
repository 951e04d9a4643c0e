#!/bin/sh
# Installs the files of this folder and starts the member. Run it as root on the member's host, once Stele is installed.
# It replaces only this same member, or the unused single member that the Debian package starts. Until all checks have
# passed, it stops nothing and replaces no file.
set -eu
umask 022
cd "$(dirname "$0")"
set -a
# shellcheck source=/dev/null
. ./etcd.env
set +a
settings=/etc/default/etcd
config_dir=$(dirname "$ETCD_CERT_FILE")
files=$(echo ./*.key ./*.crt auth.yaml)
[ ! -e backup.pub ] || files="$files backup.pub"

fail() {
  echo "$ETCD_NAME: $*" >&2
  exit 1
}

refuse() {
  fail "this host may have another member, because $1. To replace that member, stop it, and move away its" \
    "settings, its files in $config_dir, and $ETCD_DATA_DIR/member."
}

is_installed() {
  grep -qsxF "ETCD_INITIAL_CLUSTER_TOKEN=$ETCD_INITIAL_CLUSTER_TOKEN" "$settings" &&
    grep -qxF "ETCD_NAME=$ETCD_NAME" "$settings"
}

is_service_running() {
  [ "$(systemctl show --value --property=MainPID etcd)" != 0 ]
}

# Whether the unit or a drop-in configures the member, other than by the lines of the packaged unit.
unit_has_settings() {
  # shellcheck disable=SC2016
  systemctl cat etcd | grep -E '^[[:space:]]*(ExecStart *=|EnvironmentFile|Environment.*(ETCD_|DAEMON_ARGS))' |
    grep -qvx -e 'ExecStart=[^ ]*/etcd $DAEMON_ARGS' -e 'EnvironmentFile=-/etc/default/%p' -e 'Environment=DAEMON_ARGS=' \
      -e 'Environment=ETCD_NAME=%H' -e 'Environment=ETCD_DATA_DIR=/var/lib/etcd/default'
}

# Whether the default address has a cluster of one member, without keys.
is_single_and_empty() (
  export ETCDCTL_ENDPOINTS=localhost:2379
  [ "$(etcdctl member list | wc -l)" = 1 ] && keys=$(etcdctl get '' --prefix --keys-only --limit 1) && [ -z "$keys" ]
)

require_no_other_member() {
  ! grep -qs '^[[:space:]]*[A-Z]' "$settings" || refuse "$settings has other settings"
  ! unit_has_settings || refuse "'systemctl cat etcd' shows other settings"
  for file in $files; do
    [ ! -e "$config_dir/$file" ] || cmp -s "$file" "$config_dir/$file" || refuse "$config_dir has another ${file#./}"
  done
  if is_service_running; then
    is_single_and_empty 2>/dev/null || refuse "the running etcd is not a single member without keys"
  fi
  if [ -e "$ETCD_DATA_DIR/member" ]; then
    { is_service_running && [ "$ETCD_DATA_DIR" = /var/lib/etcd/default ]; } || refuse "$ETCD_DATA_DIR has data"
  fi
}

create_directories() {
  mkdir -p "$config_dir"
  # An existing directory changes its owner only if it is empty, like a new volume.
  if [ ! -e "$ETCD_DATA_DIR" ] || [ -z "$(find "$ETCD_DATA_DIR/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ]; then
    install -o etcd -g etcd -m 700 -d "$ETCD_DATA_DIR"
  fi
  # Only the first member of a new cluster creates the backup directory. The others wait until they see it, which shows
  # that the volume is mounted and shared.
  case "$ETCD_INITIAL_CLUSTER_STATE $ETCD_INITIAL_CLUSTER ${ETCD_BACKUP_URL:-}" in
  "new $ETCD_NAME="*" file://"*)
    backups=${ETCD_BACKUP_URL#file://}
    if [ ! -e "$backups" ]; then
      mkdir -m 700 "$backups"
      chown etcd:etcd "$backups"
    fi
    runuser -u etcd -- test -w "$backups" || fail "the user etcd cannot write to $backups"
    ;;
  esac
}

# Checks the settings, with each staged file in place of the installed one.
check_staged() (
  for variable in $(env | grep -o '^ETCD_[A-Z_]*'); do
    staged=$(printenv "$variable").staged
    [ ! -e "$staged" ] || export "$variable=$staged"
  done
  cd / && runuser -u etcd -- etcd --check-config
)

is_installed || require_no_other_member
create_directories

trap 'rm -f "$config_dir"/*.staged' EXIT
for file in $files; do
  case $file in
  *.key) install -o etcd -g etcd -m 600 "$file" "$config_dir/$file.staged" ;;
  *) install -m 644 "$file" "$config_dir/$file.staged" ;;
  esac
done
check_staged

systemctl stop etcd
if ! is_installed && [ -e "$ETCD_DATA_DIR/member" ]; then
  aside=$(mktemp -d "$ETCD_DATA_DIR.before-XXXXXX")
  mv "$ETCD_DATA_DIR/member" "$aside"
  echo "$ETCD_NAME: moved the data of the package's single member to $aside"
fi
for file in $files; do
  mv "$config_dir/$file.staged" "$config_dir/$file"
done
# With this file, the package keeps a migrated cluster at the release of its data. A new cluster has no use for that.
rm -f /etc/stele-migration/act-as-release
# The settings may contain credentials.
install -b -m 600 etcd.env "$settings"

systemctl enable etcd
# The member becomes ready only when the others have started too, so this can only see whether it exits. systemd would
# restart it after five seconds.
systemctl start etcd --no-block
sleep 3
if ! is_service_running; then
  journalctl -u etcd -n 10 --no-pager -o cat >&2 || true
  fail "is installed, but does not run; see journalctl -u etcd"
fi
echo "$ETCD_NAME: started, and still running after 3 seconds; see journalctl -u etcd"
