#!/bin/sh
# Fills the cluster at $MEZZO_MASTER with the apps of an online shop. $1 is the directory of `mezzo`.
set -eu
PATH=$1:$PATH

SERVER='
  python3 -m http.server "$PORT0" 2>&1 &
  sleep 3
  timeout 5 python3 -m http.server 8125 # The task does not own this port.
  while sleep 1; do curl -s "localhost:$PORT0/?page=[1-$(shuf -i 1-6 -n 1)]" >/dev/null; done'
WORKER='while echo "$(date -u +%FT%TZ) INFO handled $(shuf -i 20-900 -n 1) requests"; do sleep 15; done'

app() {
  name=$1 instances=$2 cpus=$3 mem=$4 script=$5
  shift 5
  mezzo app create "$name" --instances "$instances" --cpus "$cpus" --mem "$mem" --ports 1 \
    --no-health-check --wait "$@" -- sh -c "$script"
  sleep 8 # Gives the charts a history.
}

mezzo quota set shop --guarantee 'cpus:32;mem:65536' --limit 'cpus:96;mem:393216'
mezzo quota set data --limit 'cpus:64;mem:262144'
mezzo weights set shop=3 data=2 data/reports=0.5

mezzo run --name import-catalog --mem 32 -- tail /dev/zero || true # Runs out of memory.
app gateway 1 0.5 64M "$SERVER" --route shop.example.org
app metrics 9 1 1G "$WORKER" --constraint hostname:UNIQUE
app data/postgres 3 6 24G "$WORKER" --role data --persistent-volume data:100G --constraint @zone:UNIQUE
app data/kafka 5 4 16G "$WORKER" --role data --constraint hostname:UNIQUE
app shop/web 18 1.5 3G "$WORKER" --role shop --constraint hostname:MAX_PER:3
app shop/checkout 10 2 6G "$WORKER" --role shop
app shop/search 6 3 12G "$WORKER" --role shop

mezzo job create backup --schedule '30 2 * * *' -- sleep 60
mezzo notify allow 127.0.0.1
echo http://127.0.0.1:9/ | mezzo notify add chat --role shop
echo http://127.0.0.1:9/ | mezzo notify add ops --cluster
mezzo job create data/export --role data --retries 0 -- sh -c 'echo "bucket not found"; exit 1'
mezzo app scale shop/web 14 --wait
mezzo app update shop/checkout --env RELEASE=2.4.0 --canary 2
mezzo maintenance schedule node-c1 node-c2 --in 48h --for 2h
