#!/usr/bin/env bash
# Runs the tests, then reports how many were skipped because a tool or a download was unavailable.
#
#   scripts/test.sh [ARG...]          all tests
#   scripts/test.sh --quick [ARG...]  the tests of the crates that need neither Go nor a network
#
# Further arguments go to `cargo test`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# The end-to-end tests wait for servers more than they compute.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 4))}

STELE_SKIP_LOG=$(mktemp)
export STELE_SKIP_LOG
trap 'rm -f "$STELE_SKIP_LOG"' EXIT

filters=()
if [ "${1:-}" = --quick ]; then
  shift
  export STELE_OFFLINE=1
  filters=(--skip compatibility:: --skip interop:: --skip faults:: --skip clients:: --skip tooling::)
else
  # Build the etcd releases now, alongside Cargo: on demand, the compiler would compete with running
  # clusters. Failures are reported below, by the tests that need a release and by `cargo test`.
  interop/build.sh 3.7 3.6 3.5 h2spec &
  cargo test --workspace --locked --no-run --quiet || true
  wait
fi

status=0
cargo test --workspace --locked "$@" -- "${filters[@]}" || status=$?

echo "Tests skipped for a missing tool or download: $(wc -l <"$STELE_SKIP_LOG")"
sort "$STELE_SKIP_LOG" | uniq -c
exit "$status"
