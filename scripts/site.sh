#!/usr/bin/env bash
# Builds the manual into a searchable site in target/site, and fails if a link on that site is dead.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

"$(scripts/tool.sh mdbook)/bin/mdbook" build
python3 -B packaging/book.py check target/site
echo "Open target/site/index.html"
