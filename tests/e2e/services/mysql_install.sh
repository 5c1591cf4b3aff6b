#!/bin/bash
# Installs PyMySQL into a virtual environment, and conda-forge's MySQL into its subdirectory `server`, once.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
directory=$1 client=PyMySQL==1.2.4 packages=(mysql-server=8.4.2 mysql-client=8.4.2)
make_environment "$directory" "$client ${packages[*]}"
[ "$is_new" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
  echo "this test needs micromamba, mamba or conda on the PATH" >&2
  exit 1
}
"$manager" create --yes --quiet --override-channels --channel conda-forge --prefix "$directory/server" "${packages[@]}"
"$directory/bin/pip" --quiet --disable-pip-version-check install "$client"
touch "$directory/installed"
