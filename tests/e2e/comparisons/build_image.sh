#!/bin/bash
# Usage: build_image.sh NAME DIRECTORY
# Builds the image of the recipe images/NAME.sh as the OCI layout DIRECTORY/NAME, unless that layout is up to date.
# A recipe runs in the image's root directory. It calls the functions below, and adds options of `umoci config` to `config`.
set -euo pipefail
recipe=$(dirname "$0")/images/$1.sh layout=$2/$1
umask 022
mkdir -p "$2"
exec 9>"$layout.lock"
flock 9
version=$(cat "$0" "$recipe" | sha256sum)
[ "$(cat "$layout/version" 2>/dev/null)" != "$version" ] || exit 0
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT

# Usage: unpack PREFIX PACKAGE...
# Unpacks dash, gosu, the packages, their libraries, and the dependencies whose names begin with PREFIX. Leaves out
# LLVM and Perl, which are large and which no test needs.
unpack() {
    local apt=(apt-get -qq -o Dir::State::status=/dev/null -o Dir::Cache="$work" -o APT::Sandbox::User=root) archive
    "${apt[@]}" install --simulate --no-install-recommends dash gosu "${@:2}" | awk '$1 == "Inst" { print $2 }' |
        grep -E "^(dash|gosu|z?lib|$1)" | grep -vE 'llvm|libz3|perl' | (cd "$work" && xargs "${apt[@]}" download)
    for archive in "$work"/*.deb; do
        dpkg-deb --fsys-tarfile "$archive" |
            tar --extract --keep-directory-symlink --exclude=./usr/share/{doc,locale,man} --exclude=bitcode
    done
}

# Usage: add_user NAME ID HOME
add_user() {
    echo "$1:x:$2:$2::$3:/bin/sh" >>etc/passwd
    echo "$1:x:$2:" >>etc/group
    install --directory --owner="$2" --group="$2" ".$3"
}

# Makes the shell script on stdin the image's entrypoint.
entrypoint() {
    { echo '#!/bin/sh -e' && cat; } >usr/bin/entrypoint
    chmod +x usr/bin/entrypoint
    config+=(--config.entrypoint=entrypoint)
}

mkdir -p "$work"/root/{etc,usr/{bin,sbin,lib,lib64}}
cd "$work/root"
ln -s usr/* .
mkdir --mode=1777 tmp
add_user root 0 /root
cp /bin/busybox bin/
for program in $(bin/busybox --list); do
    [ "$program" = busybox ] || ln -s busybox "bin/$program"
done
config=(--config.env=PATH=/usr/sbin:/usr/bin)
source "$recipe"
tar --create --file "$work/layer.tar" --numeric-owner .

rm -rf "$layout"
umoci init --layout "$layout"
umoci new --image "$layout"
umoci raw add-layer --image "$layout" "$work/layer.tar"
umoci config --image "$layout" "${config[@]}"
echo "$version" >"$layout/version"
