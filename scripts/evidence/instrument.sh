#!/usr/bin/env bash
# The RUSTC_WORKSPACE_WRAPPER of `just coverage`: adds counters to the product's crates and the simulator.
#
# Generic and inlined code is counted in the crate that uses it, so instrumenting the measured crates alone would miss
# lines. Relocation lets a process keep its counters in a mapped file, where they survive a SIGKILL.
case ${CARGO_PKG_NAME:-} in
  "" | testkit | bench | manual) exec "$@" ;;
esac
[[ ${CARGO_CRATE_NAME:-} != build_script_* ]] || exec "$@"
exec "$@" -C instrument-coverage -C llvm-args=-runtime-counter-relocation
