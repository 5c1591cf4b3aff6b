#!/bin/bash
# Runs Patroni and pgbench without Mezzo, with the programs and default settings of the package `postgres`. The working
# directory is their root file system. The first argument names a function.
set -euo pipefail

# The client gets one half of the CPUs, and the servers get the other half. On shared CPUs, the client's speed depends on
# whether it is in the servers' cgroup.
read -ra CPUS < <(python3 -c 'import os; print(*sorted(os.sched_getaffinity(0)))')
CLIENT_CPUS=$(IFS=, && echo "${CPUS[*]:0:(${#CPUS[@]} + 1) / 2}")
SERVER_CPUS=$(IFS=, && echo "${CPUS[*]:${#CPUS[@]} / 2}")

# `unpack IMAGE_ARCHIVE LOCK_FILE MIRROR_DIRECTORY`
unpack() {
  local package
  tar --extract --to-stdout --file "$1" --force-local --wildcards '*.tar' | tar --extract
  for package in $(sed -n 's/^file .* debian://p' "$2"); do
    dpkg-deb --extract "$3/$package" .
  done
  chmod 755 .
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /O=server -keyout server.key -out server.pem
  chown nobody server.key
}

# `enter CPUS SCRIPT [ARGUMENT…]` runs a Bash script in the root file system, as an ordinary user. All mounts and
# processes end with that script.
enter() {
  taskset --cpu-list "$1" unshare --mount --ipc --pid --fork bash -ec '
    mount --rbind /dev dev; mount -t tmpfs shm dev/shm; mount -t proc proc proc
    export HOME=/ LC_ALL=C.UTF-8 PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin
    exec chroot --userspec=nobody:nogroup . bash -ec "$@"' bash "$2" bash "${@:3}"
}

# `patroni_settings IP ETCD_IP…`
patroni_settings() {
  cat <<END
scope: benchmark
name: $1
watchdog: {mode: "off"}
restapi: {listen: "$1:8008", connect_address: "$1:8008"}
etcd3: {hosts: [$(printf '"%s:2379", ' "${@:2}")]}
bootstrap:
  dcs: {ttl: 20, loop_wait: 4, retry_timeout: 8, failsafe_mode: true, synchronous_mode: true}
  initdb: [data-checksums, encoding: UTF8, locale: C.UTF-8, locale-provider: builtin]
postgresql:
  listen: $1:5432
  connect_address: $1:5432
  data_dir: /$1/postgres
  pgpass: /$1/pgpass
  authentication:
    superuser: {username: postgres, password: $PGPASSWORD}
    replication: {username: replicator, password: $PGPASSWORD}
  basebackup: {checkpoint: fast}
  pg_hba: [hostssl all all all scram-sha-256, hostssl replication all all scram-sha-256]
  parameters:
    unix_socket_directories: /$1
    ssl: "on"
    ssl_cert_file: /server.pem
    ssl_key_file: /server.key
    shared_buffers: 256MB
    max_wal_size: 1280MB
    min_wal_size: 32MB
    jit: "off"
END
}

# `serve IP ALL_IPS…` runs a member of etcd until stdin ends. The first two machines also run Patroni.
serve() {
  local ip members=
  rm -rf "./$1"
  install --directory --owner nobody "$1"
  [[ $1 != "$2" && $1 != "$3" ]] || patroni_settings "$@" >"$1/patroni.yml"
  for ip in "${@:2}"; do
    members+=${members:+,}$ip=http://$ip:2380
  done

  enter "$SERVER_CPUS" '
    cd "/$1"
    unset PGPASSWORD
    etcd --name="$1" --initial-cluster="$2" --{listen,advertise}-client-urls="http://$1:2379" \
      --{listen,initial-advertise}-peer-urls="http://$1:2380" &
    [[ ! -e patroni.yml ]] || PYTHONPYCACHEPREFIX=/$1/bytecode python3 -m patroni patroni.yml &
    cat' "$1" "$members" &>"$1/log"
}

# `move_to_server_cpus PID…`
move_to_server_cpus() {
  local pid
  for pid; do
    taskset --all-tasks --pid --cpu-list "$SERVER_CPUS" "$pid" || [[ ! -e /proc/$pid ]]
  done
}

# `require_synchronous_replica URL`
require_synchronous_replica() {
  [[ $(enter "$CLIENT_CPUS" 'psql "$1" -Atc "SELECT sync_state FROM pg_stat_replication"' "$1") == sync ]]
}

# `measure URL SECONDS` fills the tables of pgbench, and prints its transactions per second.
measure() {
  enter "$CLIENT_CPUS" '
    pgbench --initialize --scale=10 --quiet "$1"
    psql "$1" --quiet --command=CHECKPOINT
    pgbench --client=8 --time="$2" "$1"' "$@" | sed -n 's/^tps = \([0-9.]*\) .*/\1/p'
}

"$@"
