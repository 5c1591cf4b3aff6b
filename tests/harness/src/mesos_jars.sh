#!/bin/bash
# Downloads Mesos' jars and protobuf into the directory $1, unless they are already there.
set -euo pipefail
mkdir -p "$1"
cd "$1"
exec 9>lock
flock 9
while read -r sum path; do
  is_intact() { sha256sum --check --quiet <<<"$sum ${path##*/}"; }
  is_intact &>/dev/null || curl -fsSLO --retry 5 --retry-all-errors "${MAVEN_REPOSITORY:-https://repo.maven.apache.org/maven2}/$path"
  is_intact
done <<'JARS'
340c7424220efdb460ed7c3d2d68cab9f597749f06a79906c22de6f21aba7074 org/apache/mesos/mesos/1.11.0/mesos-1.11.0.jar
1de15533842f307c622a5b7868ebacc04179261f01356409ffc087883c8fef6e org/apache/mesos/mesos/1.4.3/mesos-1.4.3.jar
8540247fad9e06baefa8fb45eb313802d019f485f14300e0f9d6b556ed88e753 com/google/protobuf/protobuf-java/3.25.5/protobuf-java-3.25.5.jar
JARS
