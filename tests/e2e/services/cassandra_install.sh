#!/bin/bash
# Installs cassandra-driver into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" cassandra-driver==3.30.1
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install cassandra-driver==3.30.1
touch "$directory/installed"
