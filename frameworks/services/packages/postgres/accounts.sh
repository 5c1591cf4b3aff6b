# The accounts of clients.

# Rules that pg_hba.conf includes, and that depend on the server's role.
ROLE_RULES=/dev/shm/role.hba

# Keeps statements with passwords out of the log and the statistics.
SILENCE='SET log_statement = none; SET log_min_error_statement = panic; SET log_min_duration_statement = -1;
  SET log_min_duration_sample = -1; SET log_transaction_sample_rate = 0; SET pg_stat_statements.track = none;'

# Gives new or restored data the accounts of this service, before any client can connect.
create_accounts() {
  check_settings "$CONF"
  link_configuration
  echo 'local all postgres trust' >/dev/shm/private.hba
  pg_ctl start --timeout=3600 --options="-c listen_addresses= -c unix_socket_directories=/dev/shm \
    -c hba_file=/dev/shm/private.hba -c ssl=off -c archive_mode=off -c shared_buffers=16MB"

  private_sql "$SILENCE
    \getenv peer_password PEER_PASSWORD
    \getenv admin_password ADMIN_PASSWORD
    \getenv app_password APP_PASSWORD
    SELECT 'CREATE ROLE ' || name FROM unnest(ARRAY['mezzo', 'app']) AS name WHERE to_regrole(name) IS NULL \gexec
    ALTER ROLE mezzo LOGIN SUPERUSER REPLICATION PASSWORD :'peer_password';
    ALTER ROLE postgres PASSWORD :'admin_password';
    ALTER ROLE app LOGIN PASSWORD :'app_password';
    SELECT 'CREATE DATABASE app OWNER app' WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = 'app') \gexec" 5m

  pg_ctl stop --timeout=3600
}

# Changes the password of the user $1. Replicas get the change like any other commit.
set_password() {
  sql "$SELF" "$SILENCE
    \getenv password NEW_PASSWORD
    ALTER ROLE $1 PASSWORD :'password'" 1m 2>error || again "could not change the password of $1: $(<error)"
}

# Lets the user app connect only if the role $1 is `primary`. Otherwise a client with an outdated
# address would keep a connection to a replica in its pool, and each write would fail.
admit_app_as() {
  if [[ $1 == primary ]]; then
    : >"$ROLE_RULES"
  else
    echo 'host all app all reject' >"$ROLE_RULES"
  fi
}

admits_app() {
  [[ ! -s $ROLE_RULES ]]
}
