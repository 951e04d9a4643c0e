#!/usr/bin/env bash
# Shows Stele in a few seconds: starts three members on loopback, kills the leader, and brings back deleted keys.
#
#   scripts/demo.sh [DIR]     DIR holds etcd, etcdctl and etcdutl; by default, this checkout's build or the PATH
#
# The members use free ports and a temporary directory. The script removes everything when it ends, also after Ctrl-C.
set -euo pipefail

fail() {
  echo "demo: $*" >&2
  exit 1
}

# Prints the comment at the top of this file.
usage() {
  sed -n '2,/^set /s/^# \{0,1\}//p' "${BASH_SOURCE[0]}"
}

has_stele() {
  [[ -x $1/etcdctl && -x $1/etcdutl && $("$1/etcd" --version 2>/dev/null) == *Stele* ]]
}

find_binaries() {
  local target=${CARGO_TARGET_DIR:-$(dirname "${BASH_SOURCE[0]}")/../target} directories directory
  IFS=: read -ra directories <<<"$PATH"
  directories=("$target/release" "${directories[@]}" "$target/debug")
  [ $# = 0 ] || directories=("$1")
  for directory in "${directories[@]}"; do
    if has_stele "$directory"; then
      realpath "$directory"
      return
    fi
  done
  fail "Stele's etcd, etcdctl and etcdutl are not in ${1:-this checkout or on the PATH}; run scripts/install.sh"
}

# Prints the first of six consecutive ports that no socket uses. They lie below the range of outgoing connections.
find_ports() {
  local first used
  used=$(cat /proc/net/tcp /proc/net/tcp6 2>/dev/null || true)
  for _ in {1..100}; do
    first=$((10000 + RANDOM % 9990))
    if ! grep -qF "$(printf ':%04X \n' $(seq "$first" $((first + 5))))" <<<"$used"; then
      echo "$first"
      return
    fi
  done
  fail "found no free ports"
}

clean_up() {
  trap '' INT TERM HUP PIPE
  # A signal can arrive while the output is redirected. The shell's reports of killed jobs are noise.
  exec >&3 2>/dev/null
  # The data is about to be deleted, so the members need no clean shutdown.
  for job in $(jobs -pr); do kill -KILL "$job" || true; done
  wait
  rm -rf "$work" 2>&3
  echo "Stopped the members and deleted their data."
}

client_url() { echo "http://127.0.0.1:$((port + $1 - 1))"; }
peer_url() { echo "http://127.0.0.1:$((port + $1 + 2))"; }

start_member() {
  etcd --name "m$1" --data-dir "m$1.etcd" \
    --listen-client-urls "$(client_url "$1")" --advertise-client-urls "$(client_url "$1")" \
    --listen-peer-urls "$(peer_url "$1")" --initial-advertise-peer-urls "$(peer_url "$1")" \
    --initial-cluster "m1=$(peer_url 1),m2=$(peer_url 2),m3=$(peer_url 3)" --initial-cluster-token "${work##*/}" \
    --backup-url "file://$work/backups" --backup-encryption-recipient none \
    --enable-console 2>>"m$1.log" &
  pid[$1]=$!
}

use_members() {
  local member urls=
  for member; do urls+=,$(client_url "$member"); done
  export ETCDCTL_ENDPOINTS=${urls#,}
}

# Repeats a command until it succeeds, for up to a minute, and prints the output of the last attempt.
retry() {
  local deadline=$((SECONDS + 60)) output
  until output=$("$@" 2>errors); do
    if ((SECONDS > deadline)); then
      tail -n 5 errors m?.log >&2
      fail "$* keeps failing"
    fi
    sleep 0.01
  done
  [ -z "$output" ] || echo "$output"
}

heading() { printf '\n== %s\n' "$*"; }

# Prints a command as one would type it, and runs it.
show() {
  echo "\$ $1"
  retry eval "$1"
}

# Prints the value of a field in the output of `etcdctl -w fields`.
field() { sed -n "s/^\"$1\" : //p"; }

find_leader() {
  local member status
  for member in 1 2 3; do
    status=$(ETCDCTL_ENDPOINTS=$(client_url "$member") etcdctl endpoint status -w fields) || return
    if [ "$(field MemberID <<<"$status")" = "$(field Leader <<<"$status")" ]; then
      echo "$member"
      return
    fi
  done
  return 1
}

form_cluster() {
  heading "Start three members, with continuous backups and the web console"
  mkdir "$work/backups"
  for member in 1 2 3; do start_member "$member"; done
  use_members 1 2 3
  retry etcdctl endpoint health >/dev/null
  show "etcdctl member list"
  # A backup history begins with its first full copy, so wait for that before the first write.
  retry etcdctl backup now >/dev/null

  heading "Write two keys"
  show "etcdctl put app/color blue"
  show "etcdctl put app/size large"
}

kill_leader() {
  local leader killed_at
  leader=$(retry find_leader)
  heading "Kill the leader, m$leader, with SIGKILL"
  use_members $((leader % 3 + 1)) $(((leader + 1) % 3 + 1))
  killed_at=$(date +%s%3N)
  { kill -KILL "${pid[leader]}" && wait "${pid[leader]}"; } 2>/dev/null || true
  show "etcdctl put after-the-crash yes"
  echo "Gap in writes: $(($(date +%s%3N) - killed_at)) ms, including the start of etcdctl."

  heading "Restart m$leader"
  start_member "$leader"
  use_members 1 2 3
  retry etcdctl endpoint health >/dev/null
  echo "All three members are healthy again."
}

undelete_keys() {
  local before
  before=$(retry etcdctl get app/color -w fields | field Revision)
  heading "Delete the keys by mistake"
  show "etcdctl del --prefix app/"

  heading "Bring them back from the backup, as they were at revision $before"
  show "etcdctl backup now >/dev/null"
  show "etcdutl backup diff file://\$PWD/backups --from $before --prefix app/"
  show "etcdutl backup diff file://\$PWD/backups --from $before --prefix app/ --emit-puts | sh >/dev/null"
  show "etcdctl get --prefix app/"
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
  usage
  exit
fi

# Settings that are meant for a real cluster must not reach the demo's members, or direct its writes there.
unset "${!ETCD_@}" "${!ETCDCTL_@}"
PATH=$(find_binaries "$@"):$PATH
port=$(find_ports)
pid=()
work=$(realpath "$(mktemp -d -t stele-demo.XXXXXX)")
exec 3>&1
trap clean_up EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
cd "$work"
echo "Using $(command -v etcd), with data in $work."

form_cluster
kill_leader
undelete_keys

heading "Look around"
echo "Console: $(client_url 1)/console/"
echo "In another terminal: export ETCDCTL_ENDPOINTS=$ETCDCTL_ENDPOINTS"
echo "Press Enter to stop the cluster."
read -r _ || true
