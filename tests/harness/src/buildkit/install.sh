#!/bin/bash
# Usage: install.sh DIRECTORY
# Builds the unmodified buildkitd and buildctl into DIRECTORY. Go's cache makes further runs fast.
set -euo pipefail
cd "$(dirname "$0")"
exec 9> "$1.lock"
flock 9
CGO_ENABLED=0 go build -buildvcs=false -o "$1/" tool
