#!/usr/bin/env bash
# Installs a pinned set of tools from conda-forge, unless it is installed already, and prints its prefix.
#
#   scripts/tool.sh NAME        the programs are then in target/tools/NAME/bin
#   scripts/tool.sh --versions  prints the versions that the workflows install by other means
#
# Callers may run concurrently: a lock serialises them, and a stamp marks a complete installation.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

go=1.27.5
just=1.48.1

name=${1:-}
case $name in
  --versions)
    printf '%s\n' "go=$go" "just=$just"
    exit
    ;;
  # For an x86-64 host. The sysroots determine the oldest glibc that the binaries run on, and provide the image's
  # C library. Newer ones do not run on all x86-64 processors.
  compilers)
    packages=(gcc_impl_linux-64=16.2.0=h9891192_7 binutils_impl_linux-64==2.46.1 sysroot_linux-64=2.28=h4ee821c_9
      gcc_impl_linux-aarch64=15.2.0=hc3a4549_18 binutils_impl_linux-aarch64==2.45.1
      sysroot_linux-aarch64=2.28=h585391f_9)
    ;;
  certificates) packages=(ca-certificates==2026.10.18) ;;
  qemu) packages=(qemu-execve-aarch64==10.2.2) ;;
  containers) packages=(skopeo==1.22.0 docker-compose==5.5.1) ;;
  kubernetes)
    packages=(kubernetes-{server,node,client}"==1.34.3" kubernetes-helm==4.2.0)
    ;;
  dns) packages=(coredns==1.8.4) ;;
  mdbook) packages=(mdbook==0.5.2) ;;
  linters)
    packages=(actionlint==1.7.12 shellcheck==0.11.0 ruff==0.16.9 mypy==2.3.0 cargo-deny==0.19.0 "just==$just")
    ;;
  *)
    echo "usage: scripts/tool.sh compilers|certificates|qemu|containers|kubernetes|dns|mdbook|linters" >&2
    exit 2
    ;;
esac

prefix=$PWD/target/tools/$name
mkdir -p target/tools
exec 9>"$prefix.lock"
flock 9
if [ "$(cat "$prefix/.stamp" 2>/dev/null)" != "$prefix ${packages[*]}" ]; then
  if ! command -v micromamba >/dev/null; then
    echo "cannot install ${packages[*]}: micromamba is not on the PATH" >&2
    exit 3
  fi
  echo "installing ${packages[*]}" >&2
  rm -rf "$prefix"
  if ! micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
    "${packages[@]}" >&2; then
    echo "cannot install ${packages[*]} from conda-forge" >&2
    exit 3
  fi
  echo "$prefix ${packages[*]}" >"$prefix/.stamp"
fi
echo "$prefix"
