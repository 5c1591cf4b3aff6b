#!/bin/bash
# Usage: unshare --mount enter.sh ROOT COMMAND...
# Runs a command as root in the root file system of create.sh. Of the host's variables, it passes on only the proxies.
set -euo pipefail
root=$1
shift

mount --bind "$root" "$root"
for directory in dev proc sys; do
    mount --rbind "/$directory" "$root/$directory"
done
mount -t tmpfs -o mode=755 run "$root/run"
# A process in a chroot could not create user namespaces.
cd "$root"
pivot_root . mnt
cd /
export PATH=/opt/cargo/bin:/usr/sbin:/usr/bin:/sbin:/bin
umount --lazy /mnt

mapfile -t proxies < <(env | grep -iE '^(https?|all|no)_proxy=')
exec env -i "${proxies[@]}" PATH="$PATH" HOME=/root LANG=C.UTF-8 CARGO_HOME=/opt/cargo RUSTUP_HOME=/opt/rustup "$@"
