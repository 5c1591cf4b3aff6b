# A backup in HDFS is a directory with `data.tar.gz` and `manifest`. The manifest is uploaded last, and has the format of
# sha256sum. Its comment lists GTIDs that the backup is sure to contain.

require_backups() {
  fail "backups are off; run \`mezzo service update $SERVICE --set backups=true\`, or set the parameter hdfs"
}

# The agent would kill a server whose volume is overfull. A clone omits the numbered binary and relay logs.
check_space() {
  local used copied
  read -r used _ < <(du -sm "$DATA/mysql")
  read -r copied _ < <(du -sm --exclude='*.[0-9][0-9][0-9][0-9][0-9][0-9]' "$DATA/mysql")
  ((used + copied < VOLUME_MB)) ||
    fail "a snapshot needs $copied MiB, but $used of the volume's $VOLUME_MB MiB are in use; raise the parameter disk"
}

# Prints the snapshot's name.
take_snapshot() {
  local datadir gtids
  rm -rf "$DATA/snapshot"
  check_space
  mkdir "$DATA/snapshot"
  # The server sees the volume at another path.
  datadir=$(sql "$SELF" 'SELECT @@datadir')
  gtids=$(sql "$SELF" 'SELECT @@global.gtid_executed')
  sql "$SELF" "CLONE LOCAL DATA DIRECTORY '$(dirname "$datadir")/snapshot/mysql'" 24h
  echo "# gtid_executed=${gtids//\\n/}" >"$DATA/snapshot/header"
  date --utc +%Y%m%dT%H%M%SZ
}

upload_snapshot() {
  if ! hdfs -test -e "$URL/manifest"; then
    (cd "$DATA/snapshot" && cat header && find mysql -type f -exec sha256sum {} +) >manifest
    tar -cC "$DATA/snapshot" mysql | gzip --fast | hdfs -put -f - "$URL/data.tar.gz"
    hdfs -put - "$URL/manifest" <manifest
  fi
  echo "$URL"
}

download_backup() {
  rm -rf "$DATA/mysql"
  hdfs -cat "$URL/manifest" >"$DATA/manifest" || fail "could not read $URL/manifest; is the backup complete?"
  hdfs -cat "$URL/data.tar.gz" | tar -xzC "$DATA" mysql
  (cd "$DATA" && sha256sum --check --strict --quiet manifest) || fail "the files of $URL do not match their checksums"
}

verify_restored_transactions() {
  local gtids
  [[ -e $DATA/manifest ]] || return 0
  IFS='=' read -r _ gtids <"$DATA/manifest"
  [[ $gtids =~ ^[[:alnum:]_:,-]+$ ]] || fail "the backup's manifest has no valid GTID set"
  is_subset "$gtids" "$(transactions_of "$SELF")" || fail "the restored data lacks some of the transactions $gtids"
}

hdfs() {
  hdfs_dfs "$USES/hdfs" "$@"
}
