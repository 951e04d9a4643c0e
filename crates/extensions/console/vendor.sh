#!/bin/sh
# Copies the libraries that the console embeds from node_modules to web/vendor.
set -eu
cd "$(dirname "$0")/node_modules"
cp uplot/dist/uPlot.iife.min.js uplot/dist/uPlot.min.css diff/dist/diff.min.js ../web/vendor/
for name in uplot diff; do
  printf '== %s %s ==\n\n' "$name" "$(node -p "require('./$name/package.json').version")"
  cat "$name/LICENSE"
  echo
done >../web/vendor/LICENSES.txt
