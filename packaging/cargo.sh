#!/usr/bin/env bash
# Runs Cargo with the pinned compilers of the released binaries, for one architecture.
#
#   packaging/cargo.sh amd64|arm64 COMMAND [ARG...]
#
# The results are in target/cross/ARCH. Each architecture has its own directory, so that both can build at once.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

case ${1:-} in
  amd64) machine=x86_64 ;;
  arm64) machine=aarch64 ;;
  *)
    echo "usage: packaging/cargo.sh amd64|arm64 COMMAND [ARG...]" >&2
    exit 2
    ;;
esac
compilers=$(scripts/tool.sh compilers)
cargo_home=${CARGO_HOME:-$HOME/.cargo}

export PATH=$compilers/bin:$PATH
export CARGO_TARGET_DIR=$PWD/target/cross/$1
export CARGO_BUILD_TARGET=$machine-unknown-linux-gnu
# Either variable would replace the flags below and those of .cargo/config.toml.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS

# Build scripts run on this machine, so both architectures need a compiler.
for each in x86_64 aarch64; do
  tools=$each-conda-linux-gnu
  triple=${each}_unknown_linux_gnu
  export "CC_$triple=$tools-gcc" "AR_$triple=$tools-ar" "CARGO_TARGET_${triple^^}_LINKER=$tools-gcc"
done

# Keep this machine's paths out of the binaries. Without `builtin.specs`, GCC adds its own prefix as an RPATH.
triple=${machine}_unknown_linux_gnu
export "CFLAGS_$triple=-ffile-prefix-map=$cargo_home=/cargo -ffile-prefix-map=$PWD=/stele"
export "CARGO_TARGET_${triple^^}_RUSTFLAGS=-C link-arg=-specs=builtin.specs \
  --remap-path-prefix=$cargo_home=/cargo --remap-path-prefix=$PWD=/stele"

export "CARGO_TARGET_${triple^^}_RUNNER=$PWD/packaging/run.sh $1"

exec cargo "${@:2}"
