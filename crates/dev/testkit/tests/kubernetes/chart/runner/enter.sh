# shellcheck shell=sh
# The beginning of a pod's script, which runs in a mount namespace of its own.
set -eu
root=${0%/*}/root

# bind SOURCE TARGET ro|rw
bind() {
  if [ ! -e "$root$2" ]; then
    mkdir -p "$root${2%/*}"
    if [ -d "$1" ]; then mkdir -p "$root$2"; else touch "$root$2"; fi
  fi
  mount --rbind -o "$3" "$1" "$root$2"
}

# enter NETWORK USER GROUP FS_GROUP VARIABLES COMMAND...
enter() {
  # A container runtime gives the pipe to the user, who could otherwise not open /dev/stdin.
  if [ -p /dev/stdin ]; then chown "$2" /dev/stdin; fi
  mount --rbind "$root" "$root"
  mount -o remount,bind,ro "$root"
  prefix="nsenter --net=/run/netns/$1 env -i $5 $(command -v chroot) --userspec=$2:$3 --groups=$4"
  shift 5
  eval "exec $prefix \"\$root\" \"\$@\""
}

# The binaries under test need this machine's C library.
for directory in /lib /lib64 /usr/lib /etc/ssl /usr/share/ca-certificates; do
  if [ -d $directory ]; then bind $directory $directory ro; fi
done
bind /proc /proc rw
bind /dev /dev rw
