#!/usr/bin/env bash
# Checks topics with unmodified Kafka clients, Kafka Connect and Debezium. --help lists the parts.
#
#   deploy/check_kafka.sh target/release/afdg [--full] [PART...]
set -euo pipefail

afdg=${1:?usage: $0 PATH_OF_AFDG [--full] [PART...]}
shift
here=$(dirname "$0")
size=--short
[[ " $* " != *" --full "* ]] || size=--full
clients=$("$here/install_kafka_clients.sh" "$size")
export PYTHONDONTWRITEBYTECODE=1
exec "$clients/bin/python" "$here/check_kafka.py" --afdg "$afdg" "$@"
