#!/bin/bash
# Resolves the `maven` and `debian` lines of a package's lock file, or downloads its files.
set -euo pipefail

pom() {
  echo '<project><modelVersion>4.0.0</modelVersion>'
  echo '<groupId>mezzo</groupId><artifactId>lock</artifactId><version>1</version><dependencies>'
  sed -n 's/^maven //p' "$lock" | while IFS=: read -r group artifact version type; do
    echo "<dependency><groupId>$group</groupId><artifactId>$artifact</artifactId>"
    echo "<version>$version</version><type>${type:-jar}</type></dependency>"
  done
  echo '</dependencies></project>'
}

# Prints the `file` lines of the artifacts and their dependencies.
resolve_maven() {
  pom >"$work/pom.xml"
  MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn --quiet --batch-mode --file "$work/pom.xml" \
    dependency:copy-dependencies -DincludeScope=runtime -Dmdep.useRepositoryLayout -DoutputDirectory="$work/files" >&2
  cd "$work/files"
  find . -type f ! -name '*.xml' ! -name '*.pom' ! -name '_*' -printf '%P\n' | LC_ALL=C sort |
    xargs sha256sum | sed 's/^/file /; s/  / maven:/'
}

# Prints a time at which snapshot.debian.org has the files of the index $1. It copies the archive four times a day,
# and the archive keeps a superseded file for more than a day.
snapshot_time() {
  date --utc --date="$(sed -n 's/^Date: //p' "$1") + 12 hours" +%Y%m%dT%H%M%SZ
}

# Prints the `file` lines of the packages of the suite $1, with its security updates. apt verifies the indexes.
resolve_debian() {
  local state=$work/$1 options='[arch=amd64 signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]'
  local apt package entry path archive index
  mkdir -p "$state/lists/partial"
  echo "deb $options $debian/debian $1 main" >"$state/sources"
  echo "deb $options $debian/debian-security $1-security main" >>"$state/sources"
  apt=(-o "Dir::Etc::SourceList=$state/sources" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State=$state"
    -o Dir::State::status=/dev/null -o "Dir::Cache=$state" -o Dir::Cache::pkgcache=index -o "APT::Sandbox::User=$(id -un)"
    -o Acquire::Check-Valid-Until=false)
  apt-get "${apt[@]}" --quiet update >&2

  for package in $(sed -n "s/^debian $1 //p" "$lock" | xargs -n 1 | LC_ALL=C sort); do
    entry=$(apt-cache "${apt[@]}" --no-all-versions show "$package")
    path=$(sed -n 's/^Filename: //p' <<<"$entry")
    archive=debian index=$1
    [[ $path != pool/updates/* ]] || archive=debian-security index=$1-security
    echo "file $(sed -n 's/^SHA256: //p' <<<"$entry") debian:$archive/$(snapshot_time "$state"/lists/*_"$index"_InRelease)/$path"
  done
}

update() {
  local suite
  {
    grep -Ev '^file .* (maven|debian):' "$lock"
    if grep -q '^maven ' "$lock"; then
      resolve_maven
    fi
    for suite in $(sed -n 's/^debian \([^ ]*\) .*/\1/p' "$lock" | sort -u); do
      resolve_debian "$suite"
    done
  } >"$work/lock"
  cp "$work/lock" "$lock"
}

download() {
  curl --fail --silent --show-error --location --retry 5 --create-dirs --output "$@"
}

mirror() {
  local sum kind path
  mkdir -p "$1"
  cd "$1"
  exec 9>.lock
  flock 9

  sed -En 's/^file (.*) (maven|debian):/\1 \2 /p' "$lock" | while read -r sum kind path; do
    ! sha256sum --check --status <<<"$sum  $path" 2>/dev/null || continue
    if [[ $kind == maven ]]; then
      download "$path" --retry-all-errors "$maven/$path"
    else
      # The archive is faster than its snapshots, but drops superseded versions.
      download "$path" "$debian/${path%%/*}/${path#*/*/}" || download "$path" "https://snapshot.debian.org/archive/$path"
    fi
    sha256sum --check --quiet <<<"$sum  $path"
  done
}

case ${1:-}/$# in
  update/2 | mirror/3) ;;
  *) echo "usage: $0 update LOCK_FILE | mirror LOCK_FILE DIRECTORY" >&2 && exit 2 ;;
esac
maven=${MAVEN_REPOSITORY:-https://repo.maven.apache.org/maven2}
debian=${DEBIAN_MIRROR:-http://deb.debian.org}
lock=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$1" "${@:3}"
