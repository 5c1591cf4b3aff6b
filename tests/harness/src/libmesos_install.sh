#!/bin/bash
# Usage: libmesos_install.sh DIRECTORY
# Installs Mesos into DIRECTORY, unless this version of the script has already done so.
set -euo pipefail
script=$(realpath "$0")
prefix=$(realpath --canonicalize-missing "$1")
exec 9>"$prefix.lock"
flock 9
cmp --silent "$script" "$prefix/installed" && exit

conda=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "cannot install Mesos: install micromamba, mamba or conda first" >&2
    exit 1
}
create() { "$conda" create --yes --quiet --override-channels --channel conda-forge --prefix "$@"; }

rm -rf "$prefix"
downloads=$(mktemp --directory)
trap 'rm -rf "$downloads"' EXIT
cd "$downloads"

# Mesos' scheduler driver for Python 2 contains the master and the agent. It needs OpenSSL 1.0, a libcurl without symbol
# versions, and Subversion's libraries, which `cargo xtask` installs.
create "$prefix" python=2.7 pip=20.1 openssl=1.0.2 'libcurl<7.66'
pip() { "$prefix/bin/python" -m pip --quiet --no-python-version-warning "$@"; }
pip install 'protobuf>=3.5,<4'
site=$prefix/lib/python2.7/site-packages
for package in mesos.interface mesos.scheduler; do
    # The archive holds installed files and no setup.py, so pip unpacks it and then fails.
    pip download --no-deps --no-clean --build . "$package===1.11.0.linux-x86_64" 2> pip.log || true
    cp --recursive "$package/usr/local/lib/python2.7/dist-packages/mesos" "$site" || {
        cat pip.log >&2
        exit 1
    }
done
touch "$site/mesos/__init__.py"

# The import checks the libraries, and compiles the modules before any start is timed.
LD_LIBRARY_PATH=$prefix/lib "$prefix/bin/python" -c 'import mesos.interface.mesos_pb2, mesos.scheduler'
cp "$script" "$prefix/installed"
