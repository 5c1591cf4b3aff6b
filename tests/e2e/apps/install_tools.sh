#!/bin/bash
# Installs Traefik and Prometheus from conda-forge, once. Traefik 3 no longer supports Marathon.
set -euo pipefail
directory=$1 packages=(traefik=2.11 prometheus=2.34)
exec 9>"$directory.lock"
flock 9
[ "$(cat "$directory/installed" 2>/dev/null)" != "${packages[*]}" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "this test needs micromamba, mamba or conda on the PATH" >&2
    exit 1
}
rm -rf "$directory"
"$manager" create --yes --quiet --override-channels --channel conda-forge --prefix "$directory" "${packages[@]}"
echo "${packages[*]}" > "$directory/installed"
