#!/bin/sh
# Registers a package's init script as disabled (xtask/src/apt.rs).
[ "$2" = defaults ] && set -- "$1" defaults-disabled
exec /usr/sbin/update-rc.d "$@"
