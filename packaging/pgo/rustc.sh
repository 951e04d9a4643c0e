#!/usr/bin/env bash
# Compiler wrapper that gives the workspace's symbols stable names.
#
# A profile identifies functions by their symbols. Those contain a hash of the crate's version and of all its
# dependencies, so every release and every new dependency would otherwise void most of the profile.
set -euo pipefail

if [[ ${CARGO_MANIFEST_DIR:-} == "${0%/packaging/*}"/crates/* ]]; then
  exec "${@/#metadata=*/metadata=$CARGO_PKG_NAME}"
fi
exec "$@"
