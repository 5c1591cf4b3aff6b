#!/bin/bash
# Builds a stand-in for the image debian:trixie-slim from some of its packages, once. The directory $1 suits
# `--docker-registry`, and the image is named debian:13.
set -euo pipefail
umask 022
mkdir -p "$1"
archive=$1/debian:13.tar
exec 9>"$1.lock"
flock 9
[[ ! $archive -nt $0 ]] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial packages/partial root
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >sources
# An empty list of installed packages makes apt download all dependencies.
touch status
options=(--quiet -o "Dir::Etc::SourceList=$work/sources" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State=$work"
  -o "Dir::State::status=$work/status" -o "Dir::Cache=$work" -o Dir::Cache::archives=packages -o APT::Sandbox::User=root)
apt-get "${options[@]}" update
apt-get "${options[@]}" install --yes --download-only --no-install-recommends \
  base-files base-passwd bash coreutils dash findutils grep gzip libc-bin mawk sed tar tzdata
for package in packages/*.deb; do
  dpkg-deb --extract "$package" root
done
cp root/usr/share/base-passwd/passwd.master root/etc/passwd
cp root/usr/share/base-passwd/group.master root/etc/group
rm -r root/usr/share/{doc,info,locale,man}

umoci init --layout layout
umoci new --image layout:debian
umoci insert --image layout:debian root /
skopeo --insecure-policy copy --quiet oci:layout:debian docker-archive:image.tar:debian:13
mv image.tar "$archive.incomplete"
mv "$archive.incomplete" "$archive"
