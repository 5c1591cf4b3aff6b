#!/bin/bash
# Usage: build_tools.sh DIRECTORY
# Downloads the packages of Buildah and its libraries from conda-forge into DIRECTORY, once.
set -euo pipefail
directory=$1
packages=(buildah=1.43.0=h280c20c_0 gpgme=1.18.0=h27087fc_0 libassuan=2.5.7=h59595ed_0
    libgpg-error=1.61=h54a6638_2 libseccomp=2.6.0=hb03c661_0 libsqlite=3.54.1=h0737f62_100)
exec 9>"$directory.lock"
flock 9
[ "$(cat "$directory/installed" 2>/dev/null)" != "${packages[*]}" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "cannot download Buildah: install micromamba, mamba or conda first" >&2
    exit 1
}

downloads=$(mktemp --directory)
trap 'rm -rf "$downloads"' EXIT
CONDA_PKGS_DIRS=$downloads/packages "$manager" create --yes --quiet --override-channels --channel conda-forge --no-deps \
    --prefix "$downloads/prefix" "${packages[@]}"
rm -rf "$directory"
mkdir "$directory"
find "$downloads/packages" \( -name '*.conda' -o -name '*.tar.bz2' \) -exec mv --target-directory "$directory" {} +
echo "${packages[*]}" >"$directory/installed"
