#!/usr/bin/env bash
# Runs a binary that packaging/cargo.sh has built, under QEMU if it is for another architecture.
#
#   packaging/run.sh amd64|arm64 BINARY [ARG...]
set -euo pipefail
tool=$(dirname "${BASH_SOURCE[0]}")/../scripts/tool.sh

machine=${1/amd64/x86_64}
machine=${machine/arm64/aarch64}
shift
[ "$machine" != "$(uname -m)" ] || exec "$@"

compilers=$("$tool" compilers)
qemu=$("$tool" qemu)
libgcc=("$compilers/lib/gcc/$machine-conda-linux-gnu"/*)
exec "$qemu/bin/qemu-execve-$machine" -L "$compilers/$machine-conda-linux-gnu/sysroot" \
  -E "LD_LIBRARY_PATH=${libgcc[0]}" "$@"
