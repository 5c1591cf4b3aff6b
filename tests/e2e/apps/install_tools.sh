#!/bin/bash
# Installs the tools that the directory's name selects from conda-forge, once. Traefik 2 is a client of Marathon's API; Traefik 3 is not.
set -euo pipefail
directory=$1 packages=(traefik=2.11 prometheus=2.34)
[ "${directory##*/}" != traefik3 ] || packages=(traefik=3.7)
[ "${directory##*/}" != grpc ] || packages=(grpcurl python=3.12 pip)
[ "${directory##*/}" != compose ] || packages=(docker-compose=5.5)
exec 9>"$directory.lock"
flock 9
[ "$(cat "$directory/installed" 2>/dev/null)" != "${packages[*]}" ] || exit 0
manager=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "this test needs micromamba, mamba or conda on the PATH" >&2
    exit 1
}
rm -rf "$directory"
"$manager" create --yes --quiet --override-channels --channel conda-forge --prefix "$directory" "${packages[@]}"
[ "${directory##*/}" != grpc ] || "$directory/bin/pip" install --quiet grpcio-{health-checking,reflection}==1.85.1
echo "${packages[*]}" > "$directory/installed"
