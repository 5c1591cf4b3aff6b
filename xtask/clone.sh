#!/bin/bash
# Usage: clone.sh DIRECTORY
# Creates or updates a clone of this repository, including uncommitted changes to the files that Git tracks.
# Unchanged files keep their times, so Cargo does not compile them again. Ignored files, such as `target`, stay.
set -euo pipefail
source=$(cd "$(dirname "$0")/.." && pwd)
mkdir -p "$1"
cd "$1"
if [[ -n $(ls -A) && ! -e .git/disposable ]]; then
    echo "cannot clone into $PWD: it has files that would be lost; choose an empty directory" >&2
    exit 1
fi
mkdir -p .git
touch .git/disposable

# The suite `fresh` gives the clone to another user. Git accepts that only for a directory that is named explicitly.
clone_git() { git --git-dir=.git --work-tree=. "$@"; }
clone_git init --quiet
clone_git fetch --quiet --depth=1 "$source" HEAD
# Combine the commit and the changes in a separate index, which touches no file.
next_git() { GIT_INDEX_FILE=$PWD/.git/next-index clone_git "$@"; }
next_git read-tree FETCH_HEAD
git -C "$source" diff-index --binary HEAD | next_git apply --cached --allow-empty --whitespace=nowarn
tree=$(next_git write-tree)

clone_git update-ref --no-deref HEAD FETCH_HEAD
clone_git update-index -q --refresh
clone_git read-tree --reset -u "$tree"
clone_git clean --quiet --force -d
