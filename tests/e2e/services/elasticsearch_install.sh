#!/bin/bash
# Installs Elastic's client into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" elasticsearch==8.19.1
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install elasticsearch==8.19.1
touch "$directory/installed"
