# shellcheck shell=bash
# Stand-ins for the service managers of a host. $ROOT is the host's root directory.

# launch NAME COMMAND...: starts a service, which holds a lock until it exits.
launch() {
  local name=$1
  shift
  exec 8>"$ROOT/$name.lock"
  flock 8
  "$@" </dev/null >>"$ROOT-$name.log" 2>&1 &
  echo $! >"$ROOT/$name.pid"
  exec 8>&-
}

is_running() { ! flock -n "$ROOT/$1.lock" true; }

halt() {
  if is_running "$1"; then kill "$(cat "$ROOT/$1.pid")"; fi
  flock "$ROOT/$1.lock" true
}

run_etcd() {
  set -a
  export STELE_RELEASE_FILE=$ROOT/etc/stele-migration/act-as-release
  # shellcheck source=/dev/null
  . "$ROOT/etc/default/etcd"
  exec "$ROOT/usr/bin/etcd"
}

# PostgreSQL refuses to run as root.
run_patroni() {
  local as=()
  [ "$UID" != 0 ] || as=(setpriv --reuid=postgres --regid=postgres --clear-groups)
  cd "$ROOT" && exec "${as[@]}" patroni "$ROOT/etc/patroni/config.yml"
}

systemctl() {
  [ "$1" = start ] || halt "$2"
  [ "$1" = stop ] || is_running "$2" || launch "$2" "run_$2"
}

crictl() { :; }

# Restarts the static pod if its manifest has changed. The image selects the binary.
kubelet() {
  local manifest=$ROOT/etc/kubernetes/manifests/etcd.yaml binary=$ROOT/usr/bin/etcd flags
  if cmp -s "$manifest" "$ROOT/running.yaml"; then return; fi
  cp "$manifest" "$ROOT/running.yaml"
  if grep -q '^    image: registry.example.com/stele/etcd:' "$manifest"; then binary=$ROOT/stele/etcd; fi
  mapfile -t flags < <(sed -n 's/^    - --/--/p' "$manifest")
  halt etcd
  launch etcd "$binary" "${flags[@]}"
}
