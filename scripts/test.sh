#!/usr/bin/env bash
# Runs the tests, and ends with the time of each suite, a count, and the output of any failed test.
#
#   scripts/test.sh           the quick tier, which needs only Rust and a C compiler
#   scripts/test.sh --rest    all other tests
#   scripts/test.sh --all     both
#   scripts/test.sh --build   only builds all tests and the programs that they run
#
# docs/internals/testing.md explains the tiers, and how a run is scheduled.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The end-to-end tests wait for servers more than they compute.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 4))}
export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/scripts/rustc-wrapper.sh}
# The summary is made from the output of Cargo and of the tests.
export CARGO_TERM_COLOR=never CARGO_TERM_QUIET=false CARGO_TERM_VERBOSE=false

scratch=$(mktemp -d)
export STELE_SKIP_LOG=$scratch/skipped
touch "$STELE_SKIP_LOG" "$scratch/log"

# shellcheck disable=SC2329 # The trap calls it.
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

# Every command selects the whole workspace. Other selections have other features, and would compile again.
cargo_test=(cargo test --workspace --locked --no-fail-fast
  --config "target.'cfg(all())'.runner = ['scripts/test-runner.sh']")
quick_targets=(--lib --bin etcd --test quick)
long_simulations=(fixed_seeds:: injected_bugs::)
status=0

run_quick() {
  STELE_OFFLINE=1 "${cargo_test[@]}" "${quick_targets[@]}" 2>&1 | tee -a "$scratch/log" || status=$?
  # A test that needs another tool belongs to the rest.
  [ ! -s "$STELE_SKIP_LOG" ] || status=1
}

build_all() {
  # Provide the etcd releases now, alongside Cargo: on demand, the compiler would compete with running
  # clusters. Failures are reported later, by the tests that need a release. Fewer garbage collections
  # save a fifth of the Go compiler's time.
  background env GOGC=400 interop/build.sh 3.7 3.6 3.5 h2spec
  background interop/build.sh 3.4 3.3 3.2 3.1
  background interop/tools.sh
  background scripts/tool.sh kubernetes >/dev/null
  "${cargo_test[@]}" --no-run
  wait
}

run_rest() {
  build_all
  "${cargo_test[@]}" "${quick_targets[@]}" --no-run >"$scratch/quick" 2>&1
  # Simulations only compute and never depend on real time, so they can use the CPU time that the
  # other tests leave.
  background nice -n 19 "${cargo_test[@]}" --test simulation -- \
    --test-threads="$(nproc)" "${long_simulations[@]}" >"$scratch/simulations" 2>&1
  local simulator=$!
  STELE_OMIT_SUITES=$scratch/quick "${cargo_test[@]}" -- "${long_simulations[@]/#/--skip=}" 2>&1 |
    tee -a "$scratch/log" || status=$?
  wait "$simulator" || status=$?
  tee -a "$scratch/log" <"$scratch/simulations"
}

summarize() {
  sort "$STELE_SKIP_LOG" | uniq -c
  LC_ALL=C awk -v skipped="$(wc -l <"$STELE_SKIP_LOG")" -v status="$status" -v seconds="$SECONDS" \
    -f scripts/test-summary.awk "$scratch/log"
  # The failures are thousands of lines up by now, and a CI service may keep only the end of the output.
  grep -aE -A 12 '^---- .* stdout ----$|has overflowed its stack$' "$scratch/log" | cut -c 1-300 || true
  grep -aE '^test .* FAILED$|^error: test failed' "$scratch/log" || true
}

case "$*" in
  "") run_quick ;;
  --rest) run_rest ;;
  --all)
    run_quick
    run_rest
    ;;
  --build)
    build_all
    exit
    ;;
  *)
    echo "usage: scripts/test.sh [--rest | --all | --build]" >&2
    exit 2
    ;;
esac
summarize
exit "$status"
