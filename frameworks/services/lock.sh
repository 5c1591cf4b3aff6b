#!/bin/bash
# Resolves the `maven` lines of a package's lock file with Maven, or downloads its files.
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

# Copies the artifacts to the directory $1, in the layout of a Maven repository.
download() {
  pom >"$work/pom.xml"
  MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" mvn --quiet --batch-mode --file "$work/pom.xml" \
    dependency:copy-dependencies -DincludeScope=runtime -Dmdep.useRepositoryLayout -DoutputDirectory="$1" >&2
}

update() {
  download "$work/files"
  {
    grep -v '^file .* maven:' "$lock"
    cd "$work/files"
    find . -type f ! -name '*.xml' ! -name '*.pom' ! -name '_*' -printf '%P\n' | LC_ALL=C sort |
      xargs sha256sum | sed 's/^/file /; s/  / maven:/'
  } >"$work/lock"
  cp "$work/lock" "$lock"
}

verify() {
  sed -n 's/^file \(.*\) maven:/\1  /p' "$lock" | sha256sum --check --quiet
}

mirror() {
  mkdir -p "$1"
  cd "$1"
  exec 9>.lock
  flock 9
  if grep -q '^maven ' "$lock" && ! verify &>/dev/null; then
    sed -n "s|^file .* maven:\(.*\)|url $repository/\1\noutput \1|p" "$lock" |
      curl --fail --silent --show-error --location --retry 5 --retry-all-errors --create-dirs --config -
    verify
  fi
}

case ${1:-}/$# in
  update/2 | mirror/3) ;;
  *) echo "usage: $0 update LOCK_FILE | mirror LOCK_FILE DIRECTORY" >&2 && exit 2 ;;
esac
repository=${MAVEN_REPOSITORY:-https://repo.maven.apache.org/maven2}
lock=$(realpath "$2")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
"$1" "${@:3}"
