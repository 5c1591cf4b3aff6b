#!/bin/sh
# Runs a test in a network namespace that has only loopback, so that concurrent tests cannot take each other's ports.
set -eu

# The tests that run without privileges use no fixed ports.
unshare --net true 2>/dev/null || exec "$@"

# Tests enter the original namespace to download Python packages (python.rs).
export MEZZO_TEST_HOST_NETWORK=/proc/$PPID/ns/net
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
