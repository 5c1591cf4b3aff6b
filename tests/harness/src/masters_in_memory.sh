#!/bin/sh
# Like private_network.sh, and puts the work directories of the test's masters on a tmpfs (directory.rs).
set -eu

# Mounting needs CAP_SYS_ADMIN. Without it, the masters stay on disk.
effective=0x$(sed -n 's/^CapEff:\s*//p' /proc/self/status)
[ $((effective & 1 << 21)) = 0 ] || export MEZZO_TEST_MASTERS_IN_MEMORY=1
exec "${0%/*}/private_network.sh" "$@"
