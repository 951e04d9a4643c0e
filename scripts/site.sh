#!/usr/bin/env bash
# Builds the manual into a searchable site in target/site, and fails if a link on that site is dead.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# STELE_MANUAL names a generator that is already built from this checkout.
rm -rf target/reference
if [ -n "${STELE_MANUAL:-}" ]; then
  "$STELE_MANUAL" --site target/reference
else
  cargo run --quiet --locked -p manual -- --site target/reference
fi
"$(scripts/tool.sh mdbook)/bin/mdbook" build
python3 -B packaging/book.py check target/site
echo "Open target/site/index.html"
