# shellcheck shell=bash
# Stand-ins for what the checklist needs root or another machine for. They build on `hosts.sh`.

etcdutl() {
  local ports=(--client-port "$MANUAL_CLIENT_PORT" --peer-port "$MANUAL_PEER_PORT" --metrics-port "$METRICS_PORT")
  [ "$1" = init ] || ports=()
  command etcdutl "$@" "${ports[@]}"
}

relocate() {
  sed -E -e "s#([ =])/(etc|var)/#\1$ROOT/\2/#g" -e "s/localhost:2379/127.0.0.${ROOT##*host}:$MANUAL_CLIENT_PORT/" "$@"
}

# ssh root@ADDRESS COMMAND: runs the command in the directory of the host with that address.
ssh() (
  export ROOT=$HOME/host${1##*.}
  sleep() { :; }
  export STELE_RELEASE_FILE=$ROOT/etc/stele-migration/act-as-release
  unset "${!ETCDCTL_@}"
  export -f relocate sh install chown runuser systemctl journalctl sleep launch halt is_running run_etcd
  cd "$ROOT" && bash -c "$(relocate <<<"$2")"
)

sh() { relocate -i "$1" "${1%/*}/etcd.env" && bash "$1"; }

install() {
  [ "$1" != -o ] || shift 4
  command install "$@"
}

chown() { echo "${@: -1}" >>"$ROOT/chowned"; }

journalctl() { :; }

runuser() { "${@:4}"; }

# With the file `dies`, a started service is gone at once.
systemctl() {
  case $1 in
    cat) cat ~/etcd.service "$ROOT/drop-in.conf" 2>/dev/null | relocate ;;
    show) if is_running etcd; then cat "$ROOT/etcd.pid"; else echo 0; fi ;;
    stop) halt etcd ;;
    start) [ -e "$ROOT/dies" ] || launch etcd run_etcd ;;
  esac
}

# start_single_member N: leaves a host as the Debian package does.
start_single_member() (
  ROOT=$HOME/host$1
  unset "${!ETCDCTL_@}"
  rm -f "$ROOT/etc/default/etcd"
  mkdir "$ROOT/etc/stele-migration"
  echo auto >"$ROOT/etc/stele-migration/act-as-release"
  local client=http://127.0.0.$1:$MANUAL_CLIENT_PORT
  launch etcd etcd --data-dir "$ROOT/var/lib/etcd/default" --listen-client-urls "$client" \
    --listen-peer-urls "http://127.0.0.$1:$MANUAL_PEER_PORT"
  until ETCDCTL_ENDPOINTS=$client etcdctl put kept value; do sleep 0.1; done
  ETCDCTL_ENDPOINTS=$client etcdctl del kept
)
