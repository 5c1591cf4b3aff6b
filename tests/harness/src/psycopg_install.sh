#!/bin/bash
# Installs psycopg with its own libpq into a virtual environment, once.
set -euo pipefail
source "$(dirname "$0")/python_environment.sh"
# Apps run this interpreter too, and their user cannot read a Python in a home directory.
PATH=/usr/bin:$PATH
directory=$1 client='psycopg[binary]==3.3.9'
make_environment "$directory" "$client"
[ "$is_new" ] || exit 0
"$directory/bin/pip" --quiet --disable-pip-version-check install "$client"
touch "$directory/installed"
