#!/bin/bash
# Usage: install.sh DIRECTORY
# Builds the unmodified h2spec into DIRECTORY. Go's cache makes further runs fast.
set -euo pipefail
cd "$(dirname "$0")"
go build -buildvcs=false -o "$1/h2spec" github.com/summerwind/h2spec/cmd/h2spec
