#!/bin/bash
# Usage: busybox_image.sh LAYOUT:TAG SCRIPT [OPTION OF `umoci config`]...
# Adds an image with Debian's busybox-static to an OCI layout. SCRIPT runs in the image's root directory and may add files.
set -euo pipefail
image=$1 script=$2
shift 2
umask 022
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT

mkdir -p "$work"/root/{bin,etc,root,home/app}
(
    cd "$work/root"
    mkdir --mode=1777 tmp
    cp /bin/busybox bin/
    # One process for all links: starting `ln` 270 times takes longer than most tests.
    bin/busybox --list | perl -lne '$_ eq "busybox" or symlink "busybox", "bin/$_" or die $!'
    printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/home/app:/bin/sh\n' > etc/passwd
    printf 'root:x:0:\napp:x:1000:\nstaff:x:50:app\naudio:x:29:\n' > etc/group
    chown 1000:1000 home/app
    eval "$script"
)
tar --create --file "$work/layer.tar" --numeric-owner --xattrs --xattrs-include='*' --directory "$work/root" .

[ -d "${image%:*}" ] || umoci init --layout "${image%:*}"
umoci new --image "$image"
umoci raw add-layer --image "$image" "$work/layer.tar"
umoci config --image "$image" "$@"
