#!/bin/bash
# Installs the Python client of Marathon into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" marathon==0.13.0
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install marathon==0.13.0
touch "$directory/installed"
