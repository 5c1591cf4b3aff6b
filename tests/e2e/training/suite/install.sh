#!/bin/bash
# Usage: install.sh DIRECTORY
# Installs PyTorch for CPUs from conda-forge, and Ray from PyPI, into DIRECTORY, once.
set -euo pipefail
directory=$1 packages=(python=3.12 'pytorch=2.13.0=cpu_generic*' numpy pip) ray=ray==2.60.0
# The scripts of an environment contain its path, so a copy in another directory is recreated.
wanted="${packages[*]} $ray in $directory"
exec 9>"$directory.lock"
flock 9
[ "$(cat "$directory/installed" 2>/dev/null)" != "$wanted" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "cannot install PyTorch: install micromamba, mamba or conda first" >&2
    exit 1
}

downloads=$(mktemp --directory)
trap 'rm -rf "$downloads"' EXIT
rm -rf "$directory"
CONDA_PKGS_DIRS=$downloads "$manager" create --yes --quiet --override-channels --channel conda-forge \
    --prefix "$directory" "${packages[@]}"
"$directory/bin/python" -m pip install --quiet --no-cache-dir --root-user-action=ignore "$ray"
echo "$wanted" >"$directory/installed"
