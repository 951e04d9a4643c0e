#!/usr/bin/env bash
# Fails if the Rust libraries break a program that was written against the last release.
#
#   scripts/semver.sh [REVISION]     compares with another revision
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

last_release=ebed1d34
# Without optimization, the tool builds in a third of the time, and it mostly waits for rustdoc.
cargo install --quiet --locked --debug --root target/tools/semver cargo-semver-checks@0.51.0

# The tool does not follow re-exports into other crates, so `stele-api` stands for `stele_client::api`.
# The promise also holds before 1.0, so no version number permits a break.
target/tools/semver/bin/cargo-semver-checks semver-checks --baseline-rev "${1:-$last_release}" \
  --release-type minor --default-features -p stele -p stele-client -p stele-api
