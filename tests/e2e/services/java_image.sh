#!/bin/bash
# Builds an image from Debian's packages of Bash, coreutils and Java, once. The directory $1 suits `--docker-registry`.
set -euo pipefail
umask 022
mkdir -p "$1"
archive=$1/java:latest.tar
exec 9>"$1.lock"
flock 9
[[ ! $archive -nt $0 ]] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p packages/partial root
# An empty list of installed packages makes apt download all dependencies.
touch status
apt-get install --quiet --yes --download-only --no-install-recommends -o "Dir::State::status=$work/status" \
  -o "Dir::Cache=$work" -o Dir::Cache::archives=packages base-passwd bash coreutils openjdk-17-jre-headless
for package in packages/*.deb; do
  dpkg-deb --extract "$package" root
done
ln --symbolic --relative root/usr/lib/jvm/java-17-*/bin/java root/usr/bin/java
cp root/usr/share/base-passwd/passwd.master root/etc/passwd
cp root/usr/share/base-passwd/group.master root/etc/group

umoci init --layout layout
umoci new --image layout:java
umoci insert --image layout:java root /
skopeo --insecure-policy copy --quiet oci:layout:java docker-archive:image.tar:java:latest
mv image.tar "$archive.incomplete"
mv "$archive.incomplete" "$archive"
