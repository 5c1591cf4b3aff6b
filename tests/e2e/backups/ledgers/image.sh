# Adds the programs of the ledgers `ring` and `sqlite` to an image of busybox. Runs in its root directory.
set -euo pipefail
sources=$(dirname "$0")
musl-gcc -static -O1 -Wall -Werror -o bin/ring "$sources/ring.c"

sqlite=$(command -v sqlite3)
cp "$sqlite" "$sources/sqlite.sh" bin/
ldd "$sqlite" | grep -o '/[^ ]*' | xargs cp --dereference --parents --target-directory=.
install --directory --owner=1000 --group=1000 --mode=700 data
