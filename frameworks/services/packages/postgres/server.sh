# One server. It runs under Patroni if the service has several servers, and otherwise by itself.

# Creates the data of the first server. Patroni never does that, so neither an empty etcd nor an
# empty server can start an empty database beside the real database.
create_data() {
  rm -rf "$PGDATA"
  # The built-in collation does not change with the C library, which would corrupt indexes.
  initdb --username=postgres --auth=reject --data-checksums --no-instructions --encoding=UTF8 \
    --locale=C.UTF-8 --locale-provider=builtin >&2
}

# Makes the data directory refer to the rendered files. The paths are relative, because replicas and
# backups copy these files.
link_configuration() {
  echo "include '../../conf/postgresql.conf'" >"$PGDATA/postgresql.conf"
  echo 'include ../../conf/pg_hba.conf' >"$PGDATA/pg_hba.conf"
}

# Checks postgresql.conf in the directory $1. Patroni and pg_ctl would hide PostgreSQL's reason.
check_settings() {
  local log
  log=$(postgres -D "$1" -C port 2>&1) ||
    fail "invalid parameter settings: $(sed -En '/auto\.conf/d; s/.*(LOG|FATAL): +//p' <<<"$log" | head -n 1)"
}

# In a gate, tries $SETTINGS on an empty database, so that no server stops for settings with which
# it could not serve. Some mistakes show only at the start, or at a login.
check_new_settings() {
  # The sandbox outlives the task, and a gate that fails is repeated.
  trap 'pg_ctl stop --pgdata=trial --mode=immediate &>/dev/null || true; rm -rf trial' EXIT
  initdb --no-sync --username=postgres --auth=trust trial >/dev/null
  tr ';' '\n' <<<"$SETTINGS" >trial/postgresql.conf
  check_settings trial

  create_server_certificate
  pg_ctl start --pgdata=trial --options="-c listen_addresses= -c unix_socket_directories=/dev/shm -c port=$PGPORT \
    -c ssl=on -c ssl_cert_file=$CLIENT_TLS/server.pem -c ssl_key_file=$CLIENT_TLS/server.key \
    -c shared_buffers=16MB -c archive_mode=off -c logging_collector=off" &>trial.log &&
    private_sql 'SELECT 1' &>>trial.log ||
    fail "invalid parameter settings: $(sed -En 's/.*(FATAL|postgres): +//p' trial.log | head -n 1)"
}

# While another server has data, that server can be the primary, even if it is about to leave.
uses_patroni() {
  [[ $FAILOVER == true || $HAS_PEERS == true ]]
}

run_server() {
  require_program postgres
  check_major_version
  check_settings "$CONF"
  create_server_certificate
  # These variables would override the settings of Patroni and of replication.
  unset PGHOST PGPORT PGUSER PGPASSWORD PGDATABASE PGSSLMODE PGCHANNELBINDING
  # After a crash, another process can have the recorded process id.
  rm -f "$PGDATA/postmaster.pid"

  if uses_patroni; then
    run_patroni
  else
    run_alone
  fi
}

run_patroni() {
  create_node_certificate
  admit_app_as replica
  # A primary that is cut off must not wait for DNS until its lease has ended.
  RES_OPTIONS='timeout:1 attempts:1' PATRONI_POSTGRESQL_DATA_DIR=$PGDATA exec python3 -m patroni "$CONF/patroni.yml"
}

run_alone() {
  local postmaster
  [[ -e $PGDATA/PG_VERSION ]] || fail "$NODE_NAME has no data, and no other server to copy"
  link_configuration
  admit_app_as primary
  # Remove the remains of a time with several servers.
  rm -rf "$PGDATA/standby.signal" "$PGDATA"/pg_replslot/server_[0-9]*

  postgres &
  postmaster=$!
  # After SIGTERM, PostgreSQL would wait until all clients have disconnected.
  trap 'kill -INT "$postmaster"; wait "$postmaster"; exit' TERM
  wait "$postmaster"
}

is_serving() {
  if ! uses_patroni; then
    pg_isready --quiet --timeout=3 && exit_as_leader
  elif [[ -e $PGDATA/standby.signal ]]; then
    passes_recently is_ready_replica && exit 0
  else
    passes_recently is_ready_primary && admits_app && exit_as_leader
  fi
  exit 1
}

# Runs the function $1, but only every 5 s once it has passed for 10 s. Checks run each second, so
# that clients soon find a new primary, and each request to Patroni takes about 15 ms of CPU time.
passes_recently() {
  local record=/dev/shm/passes now check= first=0 last=0
  IFS=. read -r now _ </proc/uptime
  [[ ! -s $record ]] || read -r check first last <"$record"

  # The passes count anew after a change of the role, and after a pause of the machine.
  [[ $check == "$1" ]] && ((now - last < 10)) || first=$now
  ((last - first >= 10 && now - last < 5)) && return

  : >"$record"
  "$1" && echo "$1 $first $now" >"$record"
}

# Ends the check of the primary. The code 11 starts a backup, which closes a gap, or fails and is
# reported.
exit_as_leader() {
  [[ ! -e $ARCHIVE_FAILS && ! -e $BACKUP_DUE ]] || exit 11
  exit 10
}

# Prints the result of statements: `sql ADDRESS:PORT STATEMENTS [TIMEOUT]`.
sql() {
  PGCONNECT_TIMEOUT=5 timeout "${3:-10s}" psql --no-psqlrc --quiet --tuples-only --no-align \
    --set=ON_ERROR_STOP=on --host="${1%:*}" --port="${1##*:}" <<<"$2"
}

# Asks the server that this hook has started on a socket: `private_sql STATEMENTS [TIMEOUT]`.
private_sql() {
  PGUSER=postgres PGCHANNELBINDING=disable sql "/dev/shm:$PGPORT" "$@"
}
