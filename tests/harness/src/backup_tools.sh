#!/bin/bash
# Usage: backup_tools.sh DIRECTORY
# Installs SeaweedFS and restic from conda-forge into DIRECTORY/bin, once, and keeps restic's package as DIRECTORY/restic.conda.
set -euo pipefail
directory=$1 packages=(seaweedfs=4.18 restic=0.18.1)
exec 9>"$directory.lock"
flock 9
[ "$(cat "$directory/installed" 2>/dev/null)" != "${packages[*]}" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "cannot install SeaweedFS and restic: install micromamba, mamba or conda first" >&2
    exit 1
}

downloads=$(mktemp --directory)
trap 'rm -rf "$downloads"' EXIT
rm -rf "$directory"
CONDA_PKGS_DIRS=$downloads "$manager" create --yes --quiet --override-channels --channel conda-forge --no-deps \
    --prefix "$directory" "${packages[@]}"
mv "$(find "$downloads" -name 'restic-*.conda')" "$directory/restic.conda"
echo "${packages[*]}" >"$directory/installed"
