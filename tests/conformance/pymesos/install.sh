#!/bin/bash
# Installs pymesos 0.3.15 into a virtual environment, once. Its dependency http-parser ships C code generated for Python
# before 3.11, so that code is regenerated from the unchanged sources.
set -euo pipefail
source "$(dirname "$0")/../../harness/src/python_environment.sh"
# pymesos runs on no Python after 3.11, which Debian 12 has.
PATH=/usr/bin:$PATH
directory=$1
make_environment "$directory" pymesos==0.3.15
[ "$is_new" ] || exit 0
pip="$directory/bin/pip --quiet --disable-pip-version-check"
$pip install 'cython<3' setuptools wheel six
$pip download --no-deps --no-build-isolation --no-binary :all: --dest "$directory/src" http-parser==0.9.0
tar -xzf "$directory"/src/http*parser-0.9.0.tar.gz -C "$directory/src"
cd "$directory"/src/http*parser-0.9.0
"$directory/bin/cython" http_parser/parser.pyx
$pip install --no-build-isolation .
$pip install pymesos==0.3.15
touch "$directory/installed"
