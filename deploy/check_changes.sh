#!/usr/bin/env bash
# Checks upgrades and backups with grids of separate processes. SeaweedFS is the one on PATH, or else conda-forge's.
#
#   deploy/check_changes.sh target/release/afdg
set -euo pipefail

afdg=$(realpath "${1:?usage: $0 PATH_OF_AFDG}")
cd "$(dirname "$0")/.."
export PYTHONDONTWRITEBYTECODE=1
tools=$(deploy/install_tools.sh)
export PATH=$PATH:$tools/../seaweedfs/bin
if ! command -v weed >/dev/null; then
  micromamba create --quiet --yes --prefix "$(dirname "$tools")/seaweedfs" --channel conda-forge seaweedfs=4.18
fi
"$tools/python" deploy/check_upgrade.py --afdg "$afdg"
"$tools/python" deploy/check_backup.py --afdg "$afdg"
