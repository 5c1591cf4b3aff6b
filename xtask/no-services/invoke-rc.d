#!/bin/sh
# Keeps a package from starting its service (xtask/src/apt.rs).
exit 0
