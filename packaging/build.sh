#!/usr/bin/env bash
# Makes what people install, into dist/. docs/operating/install.md lists the files.
#
#   --arch amd64|arm64  one architecture instead of both
#   --out DIR           another output directory
#   --programs DIR      packs etcd, etcdctl and etcdutl of DIR instead of building them; DIR also has `manual`.
#                       The architecture defaults to this machine's.
#   --base DIR          the image's root file system, instead of the pinned C library and CA certificates
#                       With --programs, the image is made only if this is given, because those programs may need
#                       another C library. `--base pinned` selects the pinned one.
#   --fast              compresses less
#
# This needs rustup, Python 3.15, `ar`, and micromamba to install the compilers. With --programs, it installs
# nothing, unless the base is `pinned`.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$here/.."
# shellcheck source=packaging/settings.sh
. "$here/settings.sh"

usage() {
  echo "usage: packaging/build.sh [--arch amd64|arm64] [--out DIR] [--programs DIR] [--base DIR] [--fast]" >&2
  exit 2
}

architectures=()
out=dist
programs=
base=
level=6
while [ $# -gt 0 ]; do
  case $1:${2:-} in
    --fast:*) level=1 && shift && continue ;;
    --arch:amd64 | --arch:arm64) architectures=("$2") ;;
    --out:?*) out=$2 ;;
    --programs:?*) programs=$(realpath -e "$2") ;;
    --base:pinned) base=pinned ;;
    --base:?*) base=$(realpath -e "$2") ;;
    *) usage ;;
  esac
  shift 2
done
[ -n "$programs" ] || base=${base:-pinned}
if [ ${#architectures[@]} = 0 ]; then
  architectures=(amd64 arm64)
  [ -z "$programs" ] || architectures=("$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')")
fi

# The same commit gives the same bytes.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
commit=${STELE_COMMIT:-$(git rev-parse HEAD 2>/dev/null || echo unknown)}
umask 022

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
made=$scratch/made
mkdir "$made"

# pack NAME FOLDER [NAME…]: a tar archive that depends on its contents only.
pack() {
  local to=$1 folder=$2
  shift 2
  tar --create --format=gnu --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    --directory="$folder" "$@" | gzip -n "-$level" >"$to"
}

# The functions below work on one architecture: $arch, or $machine as the kernel names it. $from has its programs,
# and $work is its scratch directory.

# Writes the files that several artifacts share.
prepare() {
  local run=()
  [ "$machine" = "$(uname -m)" ] || run=("$here/run.sh" "$arch")
  # In the repository's root, `manual` would also update docs/.
  (cd "$work" && mkdir pages && "${run[@]}" "$from/manual" pages)
  install -D -m 644 -t "$work/legal" LICENSE NOTICE
  python3 "$here/dependencies.py" --target "$machine-unknown-linux-gnu" --version "$version" --commit "$commit" \
    --licenses "$work/legal/THIRD-PARTY-LICENSES" --sbom "$work/legal/sbom.cdx.json"
  cp "$work/legal/sbom.cdx.json" "$made/stele-$version-$arch.cdx.json"
}

# tree FOLDER: everything at its place below FOLDER/usr.
tree() {
  local usr=$1/usr pages=$work/pages
  install -d "$usr/bin" "$usr/lib/systemd/system" "$usr/share/doc/stele/examples" \
    "$usr/share/bash-completion/completions" "$usr/share/zsh/vendor-completions" "$usr/share/fish/vendor_completions.d"
  install -m 755 "$from"/{etcd,etcdctl,etcdutl} "$usr/bin"
  install -m 644 "$here/etcd.service" "$usr/lib/systemd/system"
  install -m 644 "$here/etcd.default" "$usr/share/doc/stele/examples/etcd"
  install -m 644 LICENSE "$usr/share/doc/stele/copyright"
  install -m 644 "$work"/legal/{NOTICE,THIRD-PARTY-LICENSES,sbom.cdx.json} "$usr/share/doc/stele"
  local page section
  for page in "$pages"/*.[18]; do
    section=$usr/share/man/man${page##*.}
    install -d "$section"
    gzip -9nc "$page" >"$section/$(basename "$page").gz"
  done
  for page in "$pages"/*.bash; do
    install -m 644 "$page" "$usr/share/bash-completion/completions/$(basename "$page" .bash)"
  done
  install -m 644 "$pages"/_* "$usr/share/zsh/vendor-completions"
  install -m 644 "$pages"/*.fish "$usr/share/fish/vendor_completions.d"
}

# The newest glibc that a program asks for.
glibc() {
  grep -aoh 'GLIBC_[0-9][0-9.]*' "$@" | sort -uV | tail -1 | cut -d_ -f2
}

deb() {
  local folder=$work/deb
  tree "$folder/data"
  install -d "$folder/control"
  install -m 755 "$here"/debian/{preinst,postinst,prerm,postrm} "$folder/control"
  install -m 644 "$here/debian/functions" "$folder/control"
  cat >"$folder/control/control" <<END
Package: stele
Version: $version
Architecture: $arch
Maintainer: $STELE_MAINTAINER
Installed-Size: $(($(find "$folder/data" -type f -exec cat {} + | wc -c) / 1024))
Depends: libc6 (>= $(glibc "$folder"/data/usr/bin/*)), libgcc-s1, passwd
Provides: etcd, etcd-server, etcd-client
Conflicts: etcd, etcd-server, etcd-client
Replaces: etcd, etcd-server, etcd-client
Section: net
Priority: optional
Description: etcd key-value store, in Rust
 Server and tools with the API, command lines, files and peer protocol of etcd 3.7.
 A member of an existing installation goes on with its data.
END
  pack "$folder/control.tar.gz" "$folder/control" .
  pack "$folder/data.tar.gz" "$folder/data" .
  echo 2.0 >"$folder/debian-binary"
  (cd "$folder" && ar rcD "$made/stele_${version}_$arch.deb" debian-binary control.tar.gz data.tar.gz)
}

folder() {
  local name=stele-$version-$machine-linux
  tree "$work/$name"
  pack "$made/$name.tar.gz" "$work" "$name"
}

# The name and layout of etcd's own release archives.
upstream_folder() {
  local name=etcd-v$release-linux-$arch
  install -D -m 755 -t "$work/$name" "$from"/{etcd,etcdctl,etcdutl}
  install -m 644 "$work"/legal/* "$work/$name"
  pack "$made/$name.tar.gz" "$work" "$name"
}

# runtime FOLDER: the C library with its resolver, CA certificates, and their licenses.
runtime() {
  local root=$1 compilers certificates sysroot
  compilers=$(scripts/tool.sh compilers)
  certificates=$(scripts/tool.sh certificates)
  sysroot=$compilers/$machine-conda-linux-gnu/sysroot
  local doc=$root/usr/share/doc

  install -D -m 755 -t "$root/lib64" "$sysroot"/lib64/ld-linux-*.so.? \
    "$sysroot"/lib64/lib{c.so.6,m.so.6,dl.so.2,pthread.so.0,rt.so.1,resolv.so.2,nss_files.so.2,nss_dns.so.2} \
    "$compilers/lib/gcc/$machine-conda-linux-gnu"/*/libgcc_s.so.1
  # On arm64, binaries name the loader in /lib.
  ln -s lib64 "$root/lib"
  install -D -m 644 "$certificates/ssl/cacert.pem" "$root/etc/ssl/certs/ca-certificates.crt"

  install -D -m 644 -t "$doc/glibc" "$sysroot"/usr/share/licenses/glibc/*
  install -D -m 644 -t "$doc/libgcc" "$(rustc --print sysroot)"/share/doc/rust/licenses/{GPL-3.0-or-later,GCC-exception-3.1}.txt
  install -D -m 644 -t "$doc/ca-certificates" "$here/image/MPL-2.0.txt"
  install -m 644 "$here/image/SOURCES" "$doc"
  python3 "$here/dependencies.py" --target "$machine-unknown-linux-gnu" --version "$version" --commit "$commit" \
    --sbom "$made/stele-$version-image-$arch.cdx.json" --runtime "$compilers" "$certificates"
}

# The image has two layers, and only the second changes with Stele.
layers() {
  local root=$work/base top=$work/top
  if [ "$base" = pinned ]; then runtime "$root"; else cp -a "$base" "$root"; fi
  install -D -m 644 -t "$root/etc" "$here"/image/{nsswitch.conf,passwd,group}
  # A new volume inherits the mode of its mount point, so that any user can write to it.
  install -d -m 1777 "$root/tmp" "$root/var/lib/etcd"
  SOURCE_DATE_EPOCH=0 pack "$work/base.tar.gz" "$root" .

  install -D -m 755 -t "$top/usr/local/bin" "$from"/{etcd,etcdctl,etcdutl}
  install -D -m 644 -t "$top/usr/share/doc/stele" "$work"/legal/*
  pack "$work/top.tar.gz" "$top" .
  platforms+=(--platform "$arch" "$work/base.tar.gz" "$work/top.tar.gz")
}

# The archive that `helm package` would make, but reproducible. It names the image if that is published.
chart() {
  local folder=$scratch/chart/stele
  install -D -m 644 -t "$folder" LICENSE
  cp -r --no-preserve=mode "$here/helm/stele/." "$folder"
  [[ $STELE_IMAGE == localhost/* ]] || sed -i "s|^  repository: \"\"|  repository: \"$STELE_IMAGE\"|" "$folder/values.yaml"
  pack "$made/stele-$version.tgz" "$scratch/chart" stele
}

chart
platforms=()
for arch in "${architectures[@]}"; do
  machine=${arch/amd64/x86_64}
  machine=${machine/arm64/aarch64}
  from=$programs
  if [ -z "$programs" ]; then
    "$here/cargo.sh" "$arch" build --release --locked -p etcd -p etcdctl -p etcdutl -p manual
    from=$PWD/target/cross/$arch/$machine-unknown-linux-gnu/release
  fi
  work=$scratch/$arch
  mkdir "$work"
  prepare
  deb
  folder
  upstream_folder
  [ -z "$base" ] || layers
done
[ -z "$base" ] || python3 "$here/image.py" --out "$made/stele-$version-image.tar" --name "$STELE_IMAGE" \
  --tags "${tags[@]}" --version "$version" --commit "$commit" --source "$STELE_SOURCE_URL" "${platforms[@]}"

(cd "$made" && export LC_ALL=C && sha256sum -- * >"$scratch/SHA256SUMS")
mkdir -p "$out"
mv "$made"/* "$scratch/SHA256SUMS" "$out"
ls -l "$out"
