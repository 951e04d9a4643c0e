#!/usr/bin/env bash
# Downloads and builds what the machine tests need, because they run without a network. The results stay in
# target/machine, and are reused until this directory's scripts or the pinned tools change.
#
# DEBIAN_MIRROR replaces this machine's mirror. STELE_EARLIER_RELEASE names a directory with the programs of the
# last release, including `manual`, which saves their build.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$here/../../.."
PATH=$PATH:/usr/sbin:/sbin

earlier_release=533bf4aa
# shellcheck disable=SC2016
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n '1 { s|/$||; p }')}
: "${mirror:?apt knows no Debian mirror; set DEBIAN_MIRROR, or run apt-get update on Debian}"
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
tools=$PWD/target/tools
cache=$PWD/target/machine
as_root=()
[ "$(id -u)" = 0 ] || as_root=(sudo)

install_host_packages() {
  local packages=(cpio debian-archive-keyring e2fsprogs iproute2 kmod mmdebstrap openssl qemu-system-arm
    qemu-system-x86 qemu-utils xfsprogs xz-utils)
  if ! dpkg --status "${packages[@]}" >/dev/null 2>&1; then
    "${as_root[@]}" apt-get update -qq
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "${packages[@]}"
  fi
}

# cached NAME COMMAND...: runs the command in an empty directory, unless that has its complete result already.
cached() {
  local directory=$cache/$1 stamp
  stamp=$({ echo "${*:2}" && declare -f "$2" && cat "$here"/{agent,init}.sh scripts/tool.sh; } | sha256sum)
  [ "$2" != earlier_package ] || stamp=$earlier_release
  [ "$(cat "$directory/stamp" 2>/dev/null)" != "$stamp" ] || return 0
  echo "building $directory" >&2
  "${as_root[@]}" rm -rf --one-file-system "$directory"
  mkdir -p "$directory"
  (cd "$directory" && "${@:2}")
  echo "$stamp" >"$directory/stamp"
}

# use_debian SUITE ARCH: makes apt read that suite, with its state in the current directory.
use_debian() {
  mkdir -p apt/{lists/partial,empty}
  touch apt/status
  echo "deb [arch=$2 signed-by=$keyring] $mirror $1 main" >apt/sources.list
  cat >apt/config <<END
APT::Architecture "$2";
APT::Sandbox::User "$(id -un)";
Acquire::Languages "none";
Dir::Cache "$PWD/apt";
Dir::Etc::SourceList "$PWD/apt/sources.list";
Dir::Etc::SourceParts "$PWD/apt/empty";
Dir::State::Lists "$PWD/apt/lists";
Dir::State::Status "$PWD/apt/status";
END
  export APT_CONFIG=$PWD/apt/config
  apt-get update -qq
}

# minimal_guest SUITE ARCH METAPACKAGE: Debian's kernel, and an initramfs with BusyBox.
minimal_guest() {
  use_debian "$1" "$2"
  local kernel package count=10 module
  kernel=$(apt-cache depends "$3" | awk '/Depends: linux-image/ { print $2; exit }')
  apt-get download -qq "$kernel" busybox-static
  for package in *.deb; do dpkg-deb --extract "$package" files; done
  # Since Debian 13, the files are below /usr.
  for directory in bin lib; do [ -e "files/$directory" ] || ln -s "usr/$directory" "files/$directory"; done
  cp files/boot/vmlinuz-* kernel
  install -D files/bin/busybox root/bin/busybox
  install "$here/init.sh" root/init
  install "$here/agent.sh" root/agent
  mkdir root/modules
  depmod --basedir files "${kernel#linux-image-}"
  # The numbers keep the order of the dependencies.
  for module in $(modprobe --dirname files --set-version "${kernel#linux-image-}" --show-depends --all \
    crc32c virtio_pci virtio_blk virtio_net virtio_rng ext4 xfs | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
    count=$((count + 1))
    xz --decompress --stdout --force "$module" >"root/modules/$count.ko"
  done
  (cd root && find . | cpio --quiet --create --format=newc --owner=0:0) >initrd
  rm -r apt files root ./*.deb
}

# Writes the files that a Debian guest has in addition to its packages.
debian_additions() (
  use_debian bookworm amd64
  install -D "$here/agent.sh" additions/agent
  install -D -t additions/usr/local/bin "$tools"/kubernetes/bin/{kubeadm,kubelet,kube-proxy}
  install -D -t additions/usr/local/lib/docker/cli-plugins "$tools/containers/bin/docker-compose"
  mkdir -p additions/etc/{apt/apt.conf.d,modules-load.d,sysctl.d,systemd/system} additions/srv/packages
  printf '[Service]\nExecStart=/agent\n[Install]\nWantedBy=multi-user.target\n' >additions/etc/systemd/system/agent.service
  printf '%s\n' 'APT::Get::Assume-Yes "true";' 'Dpkg::Options:: "--force-confold";' >additions/etc/apt/apt.conf.d/unattended
  printf '%s\n' overlay br_netfilter >additions/etc/modules-load.d/pods.conf
  echo net.ipv4.ip_forward=1 >additions/etc/sysctl.d/pods.conf
  echo 'nameserver 192.0.2.1' >additions/etc/resolv.conf
  printf '%s\n' '127.0.0.1 localhost' '192.0.2.1 registry.example.com' >additions/etc/hosts
  # The guest's only package source has Debian's etcd, for the takeover and its rollback.
  echo 'deb [trusted=yes] file:/srv/packages ./' >additions/etc/apt/sources.list
  cd additions/srv/packages
  apt-get download -qq etcd-server etcd-client
  apt-cache show etcd-server etcd-client | sed 's|^Filename: .*/|Filename: ./|' >Packages
)

# A complete Debian 12 with systemd, container engines and the programs of a Kubernetes node.
debian_guest() {
  local packages=(adduser busybox-static conntrack containerd containernetworking-plugins dbus docker-registry docker.io
    e2fsprogs fdisk iproute2 iptables linux-image-cloud-amd64 netavark pipexec podman procps runc systemd-sysv udev)
  debian_additions
  apt-config dump | grep -E '^Acquire::(Check-|https?::Proxy)' >apt/options || true
  # shellcheck disable=SC2016
  "${as_root[@]}" unshare --mount mmdebstrap --quiet --variant=apt --aptopt="$PWD/apt/options" \
    --dpkgopt=force-unsafe-io --include="${packages[*]}" \
    --essential-hook='mkdir -p "$1"/etc/initramfs-tools/conf.d "$1"/usr/share/initramfs-tools/modules.d' \
    --essential-hook='echo MODULES=list >"$1"/etc/initramfs-tools/conf.d/guest' \
    --essential-hook='printf "%s\n" virtio_pci virtio_blk virtio_net ext4 >"$1"/usr/share/initramfs-tools/modules.d/guest' \
    bookworm root "$PWD/apt/sources.list"
  # Each suite starts the services that it needs, because an idle one would slow every boot down.
  "${as_root[@]}" bash -euc '
    rm -rf root/etc/systemd/system/*.wants/{apt-,cni,containerd,docker,dpkg,e2scrub,fstrim,netavark,podman}* \
      root/etc/{apt/sources.list*,cni/net.d/*,dpkg/dpkg.cfg.d/99mmdebstrap,hostname,resolv.conf}
    cp -r additions/. root
    chroot root systemctl --quiet enable agent
    chroot root apt-get update -qq
    cp root/usr/bin/docker-registry root/bin/busybox .
    install -m 644 root/boot/vmlinuz-* kernel
    install -m 644 root/boot/initrd.img-* initrd
    mke2fs -q -t ext4 -d root root.img 12G
    rm -r --one-file-system root additions apt'
}

# The Debian package of Stele's last release, made by that release's own scripts.
earlier_package() {
  local options=()
  [ -z "${STELE_EARLIER_RELEASE:-}" ] || options=(--programs "$STELE_EARLIER_RELEASE")
  mkdir -p source/target
  git -C "$here/../../.." archive "$earlier_release" | tar --extract --directory source
  STELE_COMMIT=$earlier_release source/packaging/build.sh --arch amd64 --fast "${options[@]}" >/dev/null
  mv source/dist/*.deb stele.deb
  rm -rf source
}

install_host_packages
for set in containers dns kubernetes; do scripts/tool.sh $set >/dev/null; done
interop/build.sh 3.6 3.7
cached linux-5.10 minimal_guest bullseye amd64 linux-image-cloud-amd64
cached linux-6.1 minimal_guest bookworm amd64 linux-image-cloud-amd64
cached linux-6.12-arm64 minimal_guest trixie arm64 linux-image-arm64-16k
cached debian debian_guest
cached earlier earlier_package
