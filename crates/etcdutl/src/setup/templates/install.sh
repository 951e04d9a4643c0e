#!/bin/sh
# Installs the files of this folder and starts the member. Run it as root on the member's host, once Stele is installed.
set -eu
umask 022
cd "$(dirname "$0")"
# shellcheck source=/dev/null
. ./etcd.env
settings=/etc/default/etcd

if grep -qsxF "ETCD_INITIAL_CLUSTER_TOKEN=$ETCD_INITIAL_CLUSTER_TOKEN" "$settings"; then
  is_first_installation=false
elif grep -qs '^[[:space:]]*[A-Z]' "$settings"; then
  echo "$ETCD_NAME: $settings has the settings of another cluster. To replace that member, move the file away." >&2
  exit 1
else
  is_first_installation=true
fi

files=$(dirname "$ETCD_CERT_FILE")
mkdir -p "$files"
install -o etcd -g etcd -m 600 server.key peer.key "$files"
install -m 644 ./*.crt auth.yaml "$files"
[ ! -e backup.pub ] || install -m 644 backup.pub "$files"
[ -d "$ETCD_DATA_DIR" ] || install -o etcd -g etcd -m 700 -d "$ETCD_DATA_DIR"

# Only the first member of a new cluster creates the backup directory. The others wait until they see it, which shows
# that the volume is mounted and shared.
case "$ETCD_INITIAL_CLUSTER_STATE $ETCD_INITIAL_CLUSTER ${ETCD_BACKUP_URL:-}" in
"new $ETCD_NAME="*" file://"*)
  backups=${ETCD_BACKUP_URL#file://}
  [ -d "$backups" ] || mkdir -m 700 "$backups"
  chown etcd:etcd "$backups"
  ;;
esac

# shellcheck source=/dev/null
(set -a && . ./etcd.env && cd / && runuser -u etcd -- etcd --check-config)

# The Debian package starts a cluster of one member. Its data is kept, beside the data directory.
if $is_first_installation; then
  systemctl stop etcd
  if [ -e "$ETCD_DATA_DIR/member" ]; then
    aside=$(mktemp -d "$ETCD_DATA_DIR.before-XXXXXX")
    mv "$ETCD_DATA_DIR/member" "$aside"
    echo "$ETCD_NAME: moved the data of the previous member to $aside"
  fi
fi

# With this file, the package keeps a migrated cluster at the release of its data. A new cluster has no use for that.
rm -f /etc/stele/act-as-release

# The settings may contain credentials.
install -b -m 600 etcd.env "$settings"
systemctl enable etcd
# The member becomes ready only when the others have started too.
systemctl restart etcd --no-block
echo "$ETCD_NAME: started; see journalctl -u etcd"
