#!/usr/bin/env bash
# The RUSTC_WRAPPER of scripts/test.sh: compiles test binaries without optimization.
#
# A Cargo profile applies one level to a crate and to its tests. The libraries need optimization,
# because servers run under load, but optimizing the tests would quadruple their compile time. The
# exceptions are the simulation in `consensus` and the model checks in `auto-join` and `lease`, which run much
# longer than they compile, and `api`, whose tests check how much stack its optimized code needs.
if [[ " $* " == *" --test "* && $* == *auto-join/src/lib.rs* ]]; then
  exec "$@" -C opt-level=2 -C debug-assertions=on
fi
# The profile's level also applies to the copy of a library that only a build script uses.
if [[ " $* " == *" opt-level=1 "* && " $* " != *" debug-assertions=on "* ]]; then
  exec "$@" -C opt-level=0 -C debug-assertions=off
fi
if [[ " $* " == *" --test "* && " $* " == *" opt-level="[12]" "* && " $* " == *" debug-assertions=on "* &&
  $* != *consensus/tests/sim/* && $* != *lease/tests/* && $* != *wire/api/src/lib.rs* ]]; then
  exec "$@" -C opt-level=0
fi
exec "$@"
