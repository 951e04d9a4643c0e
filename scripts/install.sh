#!/usr/bin/env bash
# Builds etcd, etcdctl and etcdutl together, and installs them.
#
#   scripts/install.sh [DIR]     DIR defaults to the directory of `cargo install`, usually ~/.cargo/bin
set -euo pipefail
bin=$(realpath -m "${1:-${CARGO_INSTALL_ROOT:-${CARGO_HOME:-$HOME/.cargo}}/bin}")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Fail before the build if the directory is not writable.
mkdir -p "$bin"
[ -w "$bin" ] || { echo "cannot write to $bin" >&2; exit 1; }

# Cargo reports where the binaries are, which depends on its configuration.
messages=$(cargo build --release --locked --message-format=json-render-diagnostics -p etcd -p etcdctl -p etcdutl)
mapfile -t binaries < <(sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' <<<"$messages")
install -m 755 "${binaries[@]}" "$bin"

echo "Installed etcd, etcdctl and etcdutl in $bin"
[[ :$PATH: == *":$bin:"* ]] || echo "Add that directory to your PATH."
