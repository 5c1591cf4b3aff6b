#!/bin/sh
# Runs a test in a network namespace that has only loopback, so that concurrent tests cannot take each other's ports.
set -eu

# Cargo lists its build directories here. No program needs them, and each process that a test starts would search them.
unset LD_LIBRARY_PATH

# The namespace needs CAP_SYS_ADMIN and CAP_NET_ADMIN. The tests that run without privileges use no fixed ports.
required=$((1 << 21 | 1 << 12))
effective=0x$(sed -n 's/^CapEff:\s*//p' /proc/self/status)
[ $((effective & required)) = $required ] || exec "$@"

# Tests enter the original namespace to download Python packages (python.rs).
export MEZZO_TEST_HOST_NETWORK=/proc/$PPID/ns/net
exec unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
