#!/usr/bin/env bash
# Fails if the Rust libraries break a program that was written against the last release, unless the newest
# section of the changelog names the item that has changed.
#
#   scripts/semver.sh [REVISION]     compares with another revision
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

last_release=533bf4aa
# Without optimization, the tool builds in a third of the time, and it mostly waits for rustdoc.
cargo install --quiet --locked --debug --root target/tools/semver cargo-semver-checks@0.51.0

# The tool does not follow re-exports into other crates, so `stele-api` stands for `stele_client::api`.
# No version number permits a break; only the changelog does.
found_breaks=100
status=0
report=$(target/tools/semver/bin/cargo-semver-checks semver-checks --baseline-rev "${1:-$last_release}" \
  --color never --release-type minor --default-features -p stele -p stele-client -p stele-api) || status=$?
echo "$report"
[ $status = $found_breaks ] || exit $status

# shellcheck disable=SC2016
names=$(awk '/^## / { section++ } section == 1' CHANGELOG.md | grep -o '`[^`]*`') || true
breaks=$(awk '/^--- / { is_failure = /^--- failure/ } /^[^ ]/ { is_listed = is_failure && /^Failed in:/ }
  is_listed && /^  [^ ]/' <<<"$report")
status=0
while read -r line; do
  # The item is the end of the line's first path or type name, or else its second word.
  path=$(grep -oE '\w+([:.]+\w+)+|\b[A-Z]\w*' <<<"${line%% in *}" | head -n 1) || read -r _ path _ <<<"${line%%,*}"
  item=${path##*[:.]}
  if [ -z "$item" ] || ! grep -qwF -- "$item" <<<"$names"; then
    echo "CHANGELOG.md does not name \`$item\`: $line" >&2
    status=1
  fi
done <<<"$breaks"
exit $status
