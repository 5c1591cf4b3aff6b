#!/bin/bash
# Installs the package in sdk/python into a virtual environment. Dependencies are downloaded once; the package is
# rebuilt from the source tree once per test run, so that it does not change under a concurrent test.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1
package=$(dirname "$0")/../../../sdk/python
pip="$directory/bin/pip --quiet --disable-pip-version-check"
make_environment "$directory" "$(sha256sum < "$package/pyproject.toml")"
if [ "$is_new" ]; then
  # Install the dependencies that pip would otherwise download for each isolated build.
  "$directory/bin/python" - "$package/pyproject.toml" > "$directory/requirements.txt" <<'PYTHON'
import sys, tomllib
project = tomllib.load(open(sys.argv[1], "rb"))
print("\n".join(project["build-system"]["requires"] + project["project"]["dependencies"] + ["wheel"]))
PYTHON
  $pip install --requirement "$directory/requirements.txt"
  touch "$directory/installed"
fi
run=${NEXTEST_RUN_ID:-$(date +%s%N)}
if [ "$(cat "$directory/run" 2>/dev/null)" != "$run" ]; then
  rm -rf "$package/build"
  $pip install --no-build-isolation --no-deps --force-reinstall "$package"
  echo "$run" > "$directory/run"
fi
