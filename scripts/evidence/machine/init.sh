#!/bin/busybox sh
# shellcheck shell=sh
# The init program of a minimal guest. Its C library and Stele are those of the container image, which is at /opt.
set -e

/bin/busybox --install -s /bin
export PATH=/opt/usr/local/bin:/bin
mkdir -p /dev /etc /mnt /opt /proc /sys /tmp
mount -t devtmpfs none /dev
mount -t proc none /proc
mount -t sysfs none /sys
mount -t cgroup2 none /sys/fs/cgroup
ln -s opt/lib64 /lib
ln -s opt/lib64 /lib64
echo '127.0.0.1 localhost' >/etc/hosts
for module in /modules/*; do
  # Some modules need CPU features that the emulator lacks.
  insmod "$module" || true
done
exec sh /agent
