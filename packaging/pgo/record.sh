#!/usr/bin/env bash
# Records the profile that the amd64 packages are optimized with (packaging/README.md).
# This needs Go, rustup, micromamba and an idle x86-64 machine.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
rustup component add llvm-tools
profdata=$(rustc --print target-libdir)/../bin/llvm-profdata

# The packages are those of build.sh, so that the dependencies get the same features.
STELE_PGO=record packaging/cargo.sh amd64 build --release --locked -p etcd -p etcdctl -p etcdutl -p manual --bin etcd
server=target/cross/amd64-record/x86_64-unknown-linux-gnu/release/etcd

# train NAME ARG...: runs a benchmark, and adds its counts to NAME. `%c` maps the counters to the file, because the
# benchmark kills its servers.
train() {
  LLVM_PROFILE_FILE=$scratch/$1/%p%c.profraw \
    cargo run --release --locked -p bench -- --ours "$server" --ours-only --rounds 1 "${@:2}"
}

train steady --only kubernetes --history 0 --seconds 40 --filter '1,500 nodes, three|1,500 nodes and three'
train other --only kubernetes --history 0 --seconds 5 --max-nodes 1500 --filter TLS
train other --only light,restart --seconds 1 --restart-keys 50000
train other --only throughput --seconds 1 --filter list

# Without the weight, the closed loops would make the code of a moderately loaded cluster look cold. `--sparse` omits
# the functions that never ran, which are then optimized as usual instead of for size.
"$profdata" merge --sparse --weighted-input="20,$scratch/steady" "$scratch/other" --output "$scratch/merged"
gzip -9n <"$scratch/merged" >packaging/pgo/amd64.profdata.gz
