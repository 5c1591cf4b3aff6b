#!/bin/bash
# Installs kazoo into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" kazoo==2.11.0
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install kazoo==2.11.0
touch "$directory/installed"
