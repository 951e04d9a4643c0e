#!/usr/bin/env bash
# Makes what people install, into dist/:
#
#   stele_VERSION_ARCH.deb            programs, unit, manual pages, completions
#   stele-VERSION-MACHINE-linux.tar.gz  the same as a folder, with static programs for any Linux
#   image/                            a folder to build a container image from
#
# packaging/build.sh [--out DIR] [--programs DIR]
#
# Without --programs both kinds of programs are built; that takes a Rust toolchain, musl-gcc (Debian: musl-tools) and
# some minutes. With it, those of DIR (etcd, etcdctl, etcdutl, manual) are packed.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
cd "$here/.."

out=dist
programs=
while [ $# -gt 0 ]; do
  case $1 in
    --out) out=$2 ;;
    --programs) programs=$2 ;;
    *) echo "usage: packaging/build.sh [--out DIR] [--programs DIR]" >&2; exit 2 ;;
  esac
  shift 2
done

version=$(sed -n '/^\[workspace.package\]/,/^\[/ s/^version = "\(.*\)"/\1/p' Cargo.toml)
machine=$(uname -m)
# The same commit gives the same bytes.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || echo 0)}
target=${CARGO_TARGET_DIR:-target}

build() {
  cargo build --profile dist --locked "$@" -p etcd -p etcdctl -p etcdutl -p manual
}

if [ -n "$programs" ]; then
  dynamic=$programs
  static=$programs
else
  command -v musl-gcc >/dev/null || { echo "static programs need musl-gcc: install musl-tools" >&2; exit 1; }
  musl=$machine-unknown-linux-musl
  rustup target add "$musl"
  build
  build --target "$musl"
  dynamic=$target/dist
  static=$target/$musl/dist
fi

# pack NAME FOLDER [NAME…]: a tar archive that depends on its contents only.
pack() {
  local to=$1 folder=$2
  shift 2
  tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" \
    --directory="$folder" "$@" | gzip -n >"$to"
}

# tree PROGRAMS FOLDER: everything at its place below FOLDER/usr.
tree() {
  local from=$1 usr=$2/usr pages
  install -d "$usr/bin" "$usr/lib/systemd/system" "$usr/share/doc/stele/examples" \
    "$usr/share/bash-completion/completions" "$usr/share/zsh/vendor-completions" "$usr/share/fish/vendor_completions.d"
  install -m 755 "$from"/{etcd,etcdctl,etcdutl} "$usr/bin"
  strip "$usr"/bin/* 2>/dev/null || true
  install -m 644 "$here/etcd.service" "$usr/lib/systemd/system"
  install -m 644 "$here/etcd.default" "$usr/share/doc/stele/examples/etcd"
  install -m 644 LICENSE "$usr/share/doc/stele/copyright"
  pages=$(mktemp -d)
  "$dynamic/manual" "$pages"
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
  rm -r "$pages"
}

# The newest glibc that a program asks for.
glibc() {
  grep -aoh 'GLIBC_[0-9][0-9.]*' "$@" | sort -uV | tail -1 | cut -d_ -f2
}

deb() {
  local folder arch
  folder=$(mktemp -d)
  case $machine in
    x86_64) arch=amd64 ;;
    aarch64) arch=arm64 ;;
    *) arch=$machine ;;
  esac
  tree "$dynamic" "$folder/data"
  install -d "$folder/control"
  install -m 755 "$here"/debian/{preinst,postinst,prerm,postrm} "$folder/control"
  cat >"$folder/control/control" <<END
Package: stele
Version: $version
Architecture: $arch
Maintainer: Stele maintainers <maintainers@stele.example>
Installed-Size: $(du -sk "$folder/data" | cut -f1)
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
  rm -f "$out/stele_${version}_$arch.deb"
  (cd "$folder" && ar rcD package.deb debian-binary control.tar.gz data.tar.gz)
  mv "$folder/package.deb" "$out/stele_${version}_$arch.deb"
  rm -r "$folder"
}

folder() {
  local name=stele-$version-$machine-linux folder
  folder=$(mktemp -d)
  tree "$static" "$folder/$name"
  pack "$out/$name.tar.gz" "$folder" "$name"
  rm -r "$folder"
}

image() {
  rm -rf "$out/image"
  install -d "$out/image"
  install -m 755 "$static"/{etcd,etcdctl,etcdutl} "$out/image"
  strip "$out"/image/etcd* 2>/dev/null || true
  install -m 644 "$here/Containerfile" "$out/image"
  # Authorities that this machine trusts; without any the file is empty, and only given ones count.
  cat /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt 2>/dev/null >"$out/image/ca-certificates.crt" || true
}

mkdir -p "$out"
deb
folder
image
ls -l "$out"
