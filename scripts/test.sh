#!/usr/bin/env bash
# Runs the tests, then reports how many were skipped because a tool or a download was unavailable.
#
#   scripts/test.sh [ARG...]          all tests
#   scripts/test.sh --quick [ARG...]  the tests that need neither Go nor a network, except the slowest
#   scripts/test.sh --build           only builds the tests and the programs that they run
#
# Further arguments go to `cargo test`. docs/internals/testing.md explains how the run is scheduled.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The end-to-end tests wait for servers more than they compute.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 4))}
export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/scripts/rustc-wrapper.sh}

scratch=$(mktemp -d)
export STELE_SKIP_LOG=$scratch/skipped
touch "$STELE_SKIP_LOG"

cleanup() {
  for job in $(jobs -pr); do kill -- "-$job" 2>/dev/null || true; done
  rm -rf "$scratch"
}
trap cleanup EXIT

# Starts a job in its own process group, so that `cleanup` also ends its children.
background() {
  set -m
  "$@" </dev/null &
  set +m
}

long_simulations=(fixed_seeds:: injected_bugs::)
simulations=("${long_simulations[@]}")
excluded=()
if [ "${1:-}" = --quick ]; then
  shift
  export STELE_OFFLINE=1 SIM_SEEDS=${SIM_SEEDS:-40}
  simulations=(fixed_seeds::clusters_survive_the_first_seeds)
  excluded=(faults:: tooling:: backups::load::)
else
  # Provide the etcd releases now, alongside Cargo: on demand, the compiler would compete with running
  # clusters. Failures are reported below, by the tests that need a release. Fewer garbage collections
  # save a fifth of the Go compiler's time.
  background env GOGC=400 interop/build.sh 3.7 3.6 3.5 h2spec
  background interop/build.sh 3.4 3.3 3.2 3.1
  background interop/tools.sh
  background scripts/tool.sh kubernetes >/dev/null
fi

status=0
if [ "$*" = --build ]; then
  cargo test --workspace --locked --no-run
  wait
  exit
elif [ $# -gt 0 ]; then
  wait
  cargo test --workspace --locked "$@" -- "${excluded[@]/#/--skip=}" || status=$?
else
  cargo test --workspace --locked --no-run
  wait
  # Simulations only compute and never depend on real time, so they can use the CPU time that the
  # other tests leave.
  background nice -n 19 cargo test --workspace --locked --test simulation -- \
    --test-threads="$(nproc)" "${simulations[@]}" >"$scratch/simulations" 2>&1
  simulator=$!
  excluded+=("${long_simulations[@]}")
  cargo test --workspace --locked --no-fail-fast -- "${excluded[@]/#/--skip=}" 2>&1 |
    tee "$scratch/tests" || status=$?
  wait "$simulator" || status=$?
  cat "$scratch/simulations"
  # The failures are thousands of lines up by now.
  grep -aE -A 12 '^---- .* stdout ----$|has overflowed its stack$' "$scratch/tests" | cut -c 1-300 || true
  grep -aE '^test .* FAILED$|^error: test failed' "$scratch/tests" || true
fi

echo "Tests skipped: $(wc -l <"$STELE_SKIP_LOG")"
sort "$STELE_SKIP_LOG" | uniq -c
exit "$status"
