#!/bin/bash
# Installs Spark, which includes its Mesos scheduler and Mesos' jar, into a virtual environment.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
# The last Spark with a Mesos scheduler predates the Python of the SDK.
PATH=/usr/bin:$PATH
package=pyspark==3.5.10
make_environment "$1" "$package"
if [ "$is_new" ]; then
  "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "$package"
  touch "$1/installed"
fi
