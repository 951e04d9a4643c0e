#!/usr/bin/env bash
# Checks what Cargo does not: scripts, workflows, and the licenses, bans and sources of the dependencies.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Only this set's programs are wanted, so they are not put on the PATH.
bin=$(scripts/tool.sh linters)/bin

"$bin/shellcheck" --external-sources .ci/{install,run} scripts/{install,lint,tool}.sh packaging/{,pgo/}*.sh
"$bin/ruff" format --no-cache --check packaging
"$bin/ruff" check --no-cache packaging
"$bin/mypy" --strict --cache-dir target/mypy packaging/*.py
"$bin/actionlint" -shellcheck "$bin/shellcheck" .github/workflows/*.yml
# Fails if a workflow calls a recipe that does not exist.
sed -n 's/.*run: just \([a-z0-9-]*\).*/\1/p' .github/workflows/*.yml | sort -u |
  xargs -n 1 "$bin/just" --show >/dev/null
"$bin/cargo-deny" --locked check --hide-inclusion-graph --allow duplicate licenses bans sources
