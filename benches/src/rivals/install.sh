#!/bin/bash
# Usage: install.sh DIRECTORY
# Installs Nomad, Kubernetes, nginx, Traefik and wrk into DIRECTORY, unless this version of the script has already done so.
set -euo pipefail
script=$(realpath "$0")
prefix=$(realpath --canonicalize-missing "$1")
cmp --silent "$script" "$prefix/installed" && exit

conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "cannot install the rivals: install micromamba, mamba or conda first" >&2
    exit 1
}
create() { "$conda" create --yes --quiet --override-channels --channel conda-forge --prefix "$@"; }

rm -rf "$prefix"/{installed,nomad,kubernetes,proxies}
create "$prefix/nomad" nomad=1.11
create "$prefix/kubernetes" kubernetes-server=1.34 etcd
create "$prefix/proxies" nginx=1.31 traefik=3.7 wrk

cp "$script" "$prefix/installed"
