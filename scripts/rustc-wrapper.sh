#!/usr/bin/env bash
# The RUSTC_WRAPPER of scripts/test.sh: compiles test binaries without optimization.
#
# A Cargo profile applies one level to a crate and to its tests. The libraries need optimization,
# because servers run under load, but optimizing the tests would quadruple their compile time. A test
# binary that needs it has a line "// Optimized tests: REASON" in its root file.
if [[ " $* " != *" --test "* || " $* " == *" opt-level="[3sz]" "* ]]; then
  exec "$@"
fi
level=0
for argument; do
  if [[ $argument == *.rs ]] && grep -qs '^// Optimized tests: ' "$argument"; then level=2; fi
done
exec "$@" -C opt-level=$level -C debug-assertions=on
