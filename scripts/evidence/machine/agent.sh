#!/bin/sh
# Runs in every guest. It sets up the network, and then executes one command for each connection to port 7000.
set -e

if [ "${1:-}" = serve ]; then
  # The first line is the command, with escaped newlines. The rest of the connection is its standard input.
  read -r command
  status=0
  sh -c "$(printf %b "$command")" 2>&1 || status=$?
  printf '\n%d' "$status"
  exit
fi

export HOME=/root DEBIAN_FRONTEND=noninteractive
ip link set lo up
ip link set eth0 up
ip address add "$(sed 's/.* address=\([^ ]*\).*/\1/' /proc/cmdline)/24" dev eth0
ip route add default via 192.0.2.1
mount -r -t ext4 /dev/vda /opt
cd /opt
exec busybox nc -ll -p 7000 -e /bin/sh /agent serve
