# One server. A `member` is ADDRESS:PORT, and an element of $SERVERS is NAME,ADDRESS:PORT.

initialize() {
  rm -rf "$DATA/mysql"
  mysqld --no-defaults --initialize-insecure --user="$EUID" --datadir="$DATA/mysql" --tmpdir="$PWD" \
    --innodb-buffer-pool-size=32M --innodb-redo-log-capacity=16M --performance-schema=OFF
}

# A clone leaves lists of files for the next start, with absolute paths. But each task sees the volume at a new path.
relocate_cloned_files() {
  local list
  for list in "$DATA/mysql/#clone"/*_files; do
    [[ ! -e $list ]] || sed -i 's|^/.*/data/mysql/|./|' "$list"
  done
}

run_server() {
  require_program mysqld
  relocate_cloned_files
  # After a crash, another process can have the recorded process id.
  rm -f "$DATA/mysql/mysqld.sock.lock"
  exec mysqld --defaults-file="$CONF/my.cnf" --user="$EUID" --datadir="$DATA/mysql" --tmpdir="$PWD" \
    --init-file="$CONF/init.sql"
}

# Prints the result of statements: `sql MEMBER STATEMENTS [TIMEOUT]`.
sql() {
  timeout "${3:-10s}" mysql --no-defaults --host="${1%:*}" --port="${1##*:}" --user=mezzo --ssl-mode=REQUIRED \
    --connect-timeout=5 --batch --skip-column-names <<<"$2"
}

# Prints the GTIDs of the transactions that the member $1 has executed or received.
transactions_of() {
  sql "$1" "SELECT REPLACE(CONCAT_WS(',', @@global.gtid_executed, (
    SELECT received_transaction_set FROM performance_schema.replication_connection_status
    WHERE channel_name = 'group_replication_applier')), CHAR(10 USING ascii), '')"
}

is_subset() {
  [[ $(sql "$SELF" "SELECT GTID_SUBSET('$1', '$2')") == 1 ]]
}
