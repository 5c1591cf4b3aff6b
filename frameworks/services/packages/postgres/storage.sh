# pgBackRest's access to the role's backup storage.
#
# Each name of a service has a repository, in which each service that had this name has a stanza:
# its id. A new service thus never writes to the backups of another service, and never lets them
# expire.

# Holds the storage of the latest backup in a server's container. The server's environment has the
# storage of its start.
NEWER_STORAGE=/dev/shm/storage
# Exists in a server's container while the server cannot archive its WAL.
ARCHIVE_FAILS=/dev/shm/archive-fails
# Asks for a backup that begins after the WAL file that it names: a dropped file, or the history
# file of a promotion. An empty file asks for any backup.
BACKUP_DUE=$DATA/backup-due

# Points pgBackRest to the repository of the services with the name $1.
open_repository() {
  [[ ${STORAGE_SECRET_KEY:-} && ${STORAGE_PASSWORD:-} ]] ||
    fail "the role has no backup storage, or has lost its keys; run \`mezzo backup storage set\`"

  export PGBACKREST_REPO1_STORAGE_CA_FILE=/dev/shm/storage-authorities.pem
  cat "$SOFTWARE"/usr/share/ca-certificates/mozilla/*.crt - <<<"$STORAGE_CA_CERTIFICATE" \
    >"$PGBACKREST_REPO1_STORAGE_CA_FILE"
  local region=${STORAGE_REGION:-$(region_of_bucket)}

  export PGBACKREST_CONFIG=$PACKAGE/pgbackrest.conf PGBACKREST_PG1_PATH=$PGDATA PGBACKREST_PG1_PORT=$NODE_PORT_SQL
  export PGBACKREST_REPO1_S3_ENDPOINT=${STORAGE_ENDPOINT/%'//s3.amazonaws.com'/"//s3.$region.amazonaws.com"}
  export PGBACKREST_REPO1_S3_REGION=$region PGBACKREST_REPO1_S3_BUCKET=$STORAGE_BUCKET
  export PGBACKREST_REPO1_S3_KEY=$STORAGE_ACCESS_KEY PGBACKREST_REPO1_S3_KEY_SECRET=$STORAGE_SECRET_KEY
  export PGBACKREST_REPO1_PATH=${STORAGE_PREFIX:+/$STORAGE_PREFIX}/_postgres/$1
  export PGBACKREST_REPO1_CIPHER_PASS=$STORAGE_PASSWORD
}

# pgBackRest needs the region, which `mezzo backup storage set` does not require.
region_of_bucket() {
  local region
  region=$(curl --silent --head --max-time 5 --cacert "$PGBACKREST_REPO1_STORAGE_CA_FILE" --output /dev/null \
    --write-out '%header{x-amz-bucket-region}' "$STORAGE_ENDPOINT/$STORAGE_BUCKET") || true
  echo "${region:-us-east-1}"
}

# Passes the storage of this hook to the running server at ADDRESS:SQL_PORT. The keys stay out of
# the volume and the sandbox, and out of the text of statements, which more users can read.
share_storage() {
  VARIABLES=$(declare -p "${!STORAGE_@}" | base64 --wrap=0) sql "$1" "$SILENCE
    SET log_parameter_max_length = 0; SET auto_explain.log_min_duration = -1;
    \getenv variables VARIABLES
    SELECT set_config('mezzo.storage', \$1, false) \bind :variables \g /dev/null
    COPY (SELECT current_setting('mezzo.storage'))
      TO PROGRAM 'base64 --decode >$NEWER_STORAGE.new && mv $NEWER_STORAGE.new $NEWER_STORAGE'"
}

# Prints pgBackRest's list of stanzas and their backups as JSON.
list_backups() {
  local stanzas error
  stanzas=$(pgbackrest info --output=json) || return
  # The command succeeds even if it cannot read the repository.
  error=$(jq --raw-output 'first(.[].repo[].status | select(.code == 99).message) | split("\n")[0]' <<<"$stanzas")
  [[ ! $error ]] || fail "could not list the backups: ${error%:}; check the storage's keys and password"
  echo "$stanzas"
}

# Runs pgBackRest, and keeps its messages for `last_error`.
backrest() {
  pgbackrest "$@" 2>&1 | tee pgbackrest.log >&2
}

# Prints the first line of the error. The other lines are hints and HTTP headers.
last_error() {
  sed -n '/ERROR: /{s/.*ERROR: \[[0-9]*\]: //; s/:$//; p; q}' pgbackrest.log
}
