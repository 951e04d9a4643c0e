#!/usr/bin/env bash
# The runner that Cargo starts each test binary with under scripts/test.sh. It names the suite for the
# summary, or leaves it out if the file STELE_OMIT_SUITES lists it.
#
# Cargo cannot select "all targets but these", and a list of the others would silently miss a new one.
binary=${1##*/}
if [ -n "${STELE_OMIT_SUITES:-}" ] && grep -qF "/$binary)" "$STELE_OMIT_SUITES"; then
  echo "The quick tier has this suite."
  exit
fi
echo "Suite: ${CARGO_PKG_NAME:-}/${binary%-*}"
exec "$@"
