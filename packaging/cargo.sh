#!/usr/bin/env bash
# Runs Cargo with the pinned compilers of the released binaries, for one architecture.
#
#   packaging/cargo.sh amd64|arm64 COMMAND [ARG...]
#
# The results are in target/cross/ARCH. Each architecture has its own directory, so that both can build at once.
# On amd64, STELE_PGO=off builds without the recorded profile, and STELE_PGO=record builds for pgo/record.sh.
set -euo pipefail
cd -P "$(dirname "${BASH_SOURCE[0]}")/.."

case ${1:-} in
  amd64) machine=x86_64 ;;
  arm64) machine=aarch64 ;;
  *)
    echo "usage: packaging/cargo.sh amd64|arm64 COMMAND [ARG...]" >&2
    exit 2
    ;;
esac
compilers=$(scripts/tool.sh compilers)
# Rust is the release of rust-toolchain.toml.
rustup --quiet target add "$machine-unknown-linux-gnu"
cargo_home=${CARGO_HOME:-$HOME/.cargo}

export PATH=$compilers/bin:$PATH
export CARGO_TARGET_DIR=$PWD/target/cross/$1
export CARGO_BUILD_TARGET=$machine-unknown-linux-gnu
# A package is built once and runs for years. Fat LTO would save another 1% of CPU time, but is not parallel.
export CARGO_PROFILE_RELEASE_OPT_LEVEL=2 CARGO_PROFILE_RELEASE_LTO=thin
# Either variable would replace the flags below and those of .cargo/config.toml.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS
# mimalloc and age embed timestamps. Cargo does not rebuild age when this changes, so it is the same for all commits.
export SOURCE_DATE_EPOCH=0

# Build scripts run on this machine, so both architectures need a compiler.
for each in x86_64 aarch64; do
  tools=$each-conda-linux-gnu
  triple=${each}_unknown_linux_gnu
  export "CC_$triple=$tools-gcc" "AR_$triple=$tools-ar" "CARGO_TARGET_${triple^^}_LINKER=$tools-gcc"
done

pgo=
case $1:${STELE_PGO:-} in
  amd64:)
    # The name changes with the contents, so that Cargo rebuilds everything for a new profile.
    profile=$CARGO_TARGET_DIR/$(sha256sum <packaging/pgo/amd64.profdata.gz | cut -c1-16).profdata
    if [ ! -f "$profile" ]; then
      mkdir -p "$CARGO_TARGET_DIR"
      gzip -dc packaging/pgo/amd64.profdata.gz >"$profile.$$"
      mv "$profile.$$" "$profile"
    fi
    pgo="-C profile-use=$profile -C llvm-args=-no-pgo-warn-mismatch"
    ;;
  amd64:record)
    CARGO_TARGET_DIR+=-record
    pgo="-C profile-generate -C llvm-args=-runtime-counter-relocation"
    ;;
  amd64:off | arm64:*) ;;
  *)
    echo "STELE_PGO must be empty, off or record" >&2
    exit 2
    ;;
esac

if [ -n "$pgo" ]; then
  export RUSTC_WRAPPER=$PWD/packaging/pgo/rustc.sh
  # A killed process keeps its counters, but cannot save a value profile.
  pgo+=" -C llvm-args=-disable-vp"
fi

# Keep this machine's paths out of the binaries. Without `builtin.specs`, GCC adds its own prefix as an RPATH.
triple=${machine}_unknown_linux_gnu
export "CFLAGS_$triple=-ffile-prefix-map=$cargo_home=/cargo -ffile-prefix-map=$PWD=/stele"
export "CARGO_TARGET_${triple^^}_RUSTFLAGS=-C link-arg=-specs=builtin.specs $pgo \
  --remap-path-prefix=$cargo_home=/cargo --remap-path-prefix=$PWD=/stele"

export "CARGO_TARGET_${triple^^}_RUNNER=$PWD/packaging/run.sh $1"

exec cargo "${@:2}"
