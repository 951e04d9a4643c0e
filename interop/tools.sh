#!/usr/bin/env bash
# Installs the programs that the backup tests run against, from conda-forge.
#
#   interop/tools.sh              MinIO and age
#   interop/tools.sh garage       some of: minio, garage, age
#
# The result is interop/bin/<name>/bin/<program>. Any number of callers may run at once: a lock file per tool
# serialises them, and a stamp that is written last marks a complete installation.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

# install <name> <package==version>
install() {
  local target=bin/$1
  mkdir -p bin
  exec 9>"bin/.$1.lock"
  flock 9
  if [ "$(cat "$target/.stamp" 2>/dev/null)" != "$2" ]; then
    command -v micromamba >/dev/null 2>&1 || { echo "interop: no micromamba on the PATH" >&2; exit 3; }
    echo "interop: downloading $target" >&2
    rm -rf "$target"
    micromamba create --quiet --yes --prefix "$PWD/$target" --override-channels --channel conda-forge "$2" >&2
    echo "$2" >"$target/.stamp"
  fi
  exec 9>&-
}

[ $# -gt 0 ] || set -- minio age
for what in "$@"; do
  case $what in
    minio) install minio minio-server==2025.01.20.14.49.07 ;;
    garage) install garage garage==2.2.0 ;;
    age) install age age==1.3.1 ;;
    *)
      echo "interop: unknown tool: $what (minio, garage, age)" >&2
      exit 2
      ;;
  esac
done
