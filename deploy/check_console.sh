#!/usr/bin/env bash
# Tests the web console in the Chromium on PATH. The program `console-node` must be beside `afdg`.
#
#   cargo build --release -p afdg-cli -p afdg-tests --bins
#   deploy/check_console.sh target/release/afdg
set -euo pipefail

afdg=$(realpath "${1:?usage: $0 PATH_OF_AFDG}")
cd "$(dirname "$0")/.."
export PYTHONDONTWRITEBYTECODE=1
tools=$(deploy/install_tools.sh)
"$tools/python" deploy/check_console.py --afdg "$afdg"
