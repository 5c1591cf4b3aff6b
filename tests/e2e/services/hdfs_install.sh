#!/bin/bash
# Installs hdfs-native into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
make_environment "$directory" hdfs-native==0.14.7
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install hdfs-native==0.14.7
touch "$directory/installed"
