#!/usr/bin/env bash
# Checks the traces, the dashboard and the alerts with grids of separate processes. Prometheus is the one on PATH,
# or else conda-forge's.
#
#   deploy/check_monitoring.sh target/release/afdg
set -euo pipefail

afdg=$(realpath "${1:?usage: $0 PATH_OF_AFDG}")
cd "$(dirname "$0")/.."
export PYTHONDONTWRITEBYTECODE=1
tools=$(deploy/install_tools.sh)
export PATH=$PATH:$tools/../prometheus/bin
if ! command -v prometheus >/dev/null; then
  micromamba create --quiet --yes --prefix "$(dirname "$tools")/prometheus" --channel conda-forge prometheus=2.34.0
fi
"$tools/python" deploy/check_traces.py --afdg "$afdg"
"$tools/python" deploy/check_alerts.py --afdg "$afdg"
