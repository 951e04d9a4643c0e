#!/usr/bin/env bash
# Checks what Cargo does not: scripts, the tools in scripts/evidence, workflows, and the licenses,
# bans and sources of the dependencies.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Only this set's programs are wanted, so they are not put on the PATH.
bin=$(scripts/tool.sh linters)/bin

"$bin/shellcheck" --external-sources .ci/{check,install,run} scripts/{demo,install,lint,semver,site,test,test-runner,tool}.sh \
  scripts/evidence/{,machine/}*.sh packaging/{,pgo/}*.sh packaging/debian/* crates/etcdutl/src/setup/templates/install.sh
"$bin/ruff" format --no-cache --check packaging scripts/evidence
"$bin/ruff" check --no-cache packaging scripts/evidence
"$bin/ruff" format --no-cache --check --config packaging/ruff.toml interop/python/gateway_scenario.py
"$bin/ruff" check --no-cache --config packaging/ruff.toml interop/python/gateway_scenario.py
# mypy's own Python is older than the scripts, so it needs its native parser.
mypy=("$bin/mypy" --strict --native-parser --python-version "$(cat .python-version)" --cache-dir target/mypy)
"${mypy[@]}" packaging/*.py
"${mypy[@]}" --exclude '/test_' scripts/evidence
python3 -B -m unittest discover --quiet --start-directory scripts/evidence
(
  cd interop/conformance/etcd
  PATH=$PATH:/usr/local/go/bin
  [ -z "$(gofmt -l decide)" ]
  # With the flags of interop/build.sh, the tests' etcd reuses the packages that this compiles.
  CGO_ENABLED=0 GOGC=400 go test -trimpath -vet=all ./decide
  cd ../../steadyload
  [ -z "$(gofmt -l .)" ]
  CGO_ENABLED=0 GOGC=400 go test -trimpath -vet=all .
)
# The tools must add no feature to the server's dependencies, or scripts/install.sh would compile those again.
features() { cargo tree --locked --edges normal,build --prefix none --format '{p} {f}' "$@" | sed 's/ (\*)$//' | sort -u; }
diff <(features -p etcd) <(features -p etcd -p etcdctl -p etcdutl | grep -vE '^(etcdctl |etcdutl |write-back |$)')
"$bin/actionlint" -shellcheck "$bin/shellcheck" .github/workflows/*.yml
# Fails if a workflow calls a recipe that does not exist.
sed -n 's/.*run: just \([a-z0-9-]*\).*/\1/p' .github/workflows/*.yml | sort -u |
  xargs -n 1 "$bin/just" --show >/dev/null
"$bin/cargo-deny" --locked check --hide-inclusion-graph --allow duplicate licenses bans sources
# A tag can be moved to other code, so no action may run where the token can write.
awk 'FNR == 1 { in_jobs = all_write = 0 }
  /^jobs:/ { in_jobs = 1 }
  in_jobs && /^  [a-z0-9_-]+:/ { writes = all_write; uses = 0 }
  /: write(-all)?$/ { writes = 1; if (!in_jobs) all_write = 1 }
  /^ *(- )?uses:/ { uses = 1 }
  in_jobs && writes && uses { print FILENAME ":" FNR ": a job that may write runs an action"; exit 1 }' \
  .github/workflows/*.yml
