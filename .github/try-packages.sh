#!/usr/bin/env bash
# Installs the packages of sdk/package from the folder DIR. In each language, a new project must pass its tests, and its
# worker must start. Also runs on macOS, unlike tests/e2e.
#
#   .github/try-packages.sh DIR
set -euo pipefail
packages=$(cd "${1:?name the folder with the packages}" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset AFDG_PROGRAM

# Starts a grid with the agents of a file, and calls one.
try_grid() (
  "$1" dev "$2" --listen 127.0.0.1:0 --ready-file ready.json &
  grid=$!
  trap 'kill "$grid" && wait "$grid"' EXIT
  until grep -qs '}' ready.json; do
    kill -0 "$grid"
    sleep 0.2
  done
  endpoint=$(node --print 'require("./ready.json").endpoint')
  "$1" call --endpoint "$endpoint" shop.v1.Cart/alice Add '{"product":"pad","units":1}' | grep pad
)

cd "$work"
python3 -m venv venv
venv/bin/pip install --quiet "$packages"/afdg-*.whl pytest
venv/bin/afdg new --python python --name shop
venv/bin/afdg new --typescript typescript --name shop

cd "$work/python"
../venv/bin/pip install --quiet --requirement requirements-dev.txt
../venv/bin/pytest
try_grid ../venv/bin/afdg cart.py

cd "$work/typescript"
npm install --no-audit --no-fund
npm run check
npm test
try_grid node_modules/.bin/afdg cart.ts
