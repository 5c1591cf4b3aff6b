#!/bin/bash
# Installs confluent-kafka into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" confluent-kafka==2.16.2
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install confluent-kafka==2.16.2
touch "$directory/installed"
