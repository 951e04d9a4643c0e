#!/usr/bin/env bash
# Stands in for `etcd` and `etcdctl` in the manual's tests. It overrides the defaults that a page
# leaves in place, so that no command listens on or connects to the default ports.
set -eu
arguments=" $* "
defaults=()

# default FLAG VALUE: passes the flag unless the command or its environment sets it.
default() {
  local variable=${0##*/}_${1//-/_}
  variable=${variable^^}
  if [[ $arguments != *" --$1"[\ =]* && -z ${!variable:-} ]]; then
    defaults+=("--$1=$2")
  fi
}

if [[ ${0##*/} == etcd ]]; then
  default listen-client-urls "http://localhost:$MANUAL_CLIENT_PORT"
  default advertise-client-urls "http://localhost:$MANUAL_CLIENT_PORT"
  default listen-peer-urls "http://localhost:$MANUAL_PEER_PORT"
  default initial-advertise-peer-urls "http://localhost:$MANUAL_PEER_PORT"
  default initial-cluster "default=http://localhost:$MANUAL_PEER_PORT"
  exec "$MANUAL_ETCD" "${defaults[@]}" "$@"
fi

default endpoints "127.0.0.1:$MANUAL_CLIENT_PORT"
# Writes cannot be repeated, so they get time for a loaded machine. `endpoint` commands are polled.
if [[ $arguments != *" endpoint "* ]]; then
  default dial-timeout 20s
  default command-timeout 20s
fi
exec "$MANUAL_ETCDCTL" "${defaults[@]}" "$@"
