#!/bin/bash
# Usage, as root: record.sh PROGRAM COMMIT
# Stores the data that the program `mezzo` of a release writes: COMMIT.tar.gz has a master's work
# directory, and COMMIT.cluster.json the record of a machine.
set -euo pipefail
[ -n "${IS_ISOLATED:-}" ] || IS_ISOLATED=1 exec unshare --net --mount --uts --pid --fork "$0" "$@"
program=$1
sample=$(realpath "$(dirname "$0")")/$2

mezzo() { "$program" "$@"; }
has() { mezzo help "$1" &> /dev/null; }
until_ok() { until "$@" &> /dev/null; do sleep 0.2; done; }

ip link set lo up
hostname sample
mount -t proc proc /proc
mount -t tmpfs tmpfs /var/lib
cd /var/lib
export HOME=/var/lib

"$program" master --work-dir /var/lib/master &
master=$!
until_ok mezzo weights set eng=2
mezzo quota set eng --limit cpus:4

subscribe='{"type": "SUBSCRIBE", "subscribe": {"framework_info":
    {"user": "nobody", "name": "batch", "failover_timeout": 1e9}}}'
curl --silent --max-time 2 --json "$subscribe" http://127.0.0.1:5050/api/v1/scheduler || true

if has app; then
    "$program" marathon &
    apps=$!
    "$program" service-scheduler &
    services=$!
    until_ok mezzo app create shop/web --mem 96 -e COLOR=blue -- sleep 1000
    until_ok mezzo service create zookeeper --name locks --insecure
    kill -KILL $apps $services
fi
kill $master
wait $master || true
tar --create --gzip --file "$sample.tar.gz" --exclude 'LOG*' --exclude '*.sock' --directory master .

if has cluster; then
    "$program" cluster init --foreground --ip 127.0.0.1 --config-dir /var/lib/config &
    until_ok test -e config/cluster.json
    cp config/cluster.json "$sample.cluster.json"
fi
