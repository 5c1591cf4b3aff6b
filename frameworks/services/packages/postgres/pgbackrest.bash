# PostgreSQL's archive_command and restore_command: `push FILE` and `get FILE TARGET`. pgBackRest
# refuses a server whose archive_command does not contain its name.
set -euo pipefail
source "$PACKAGE/storage.sh"
# Patroni also archives files, before it rewinds a former primary.
cd "$PGDATA"
# Uploads must not inherit Patroni's short timeout for DNS.
unset RES_OPTIONS

SEGMENT_MB=16
# Time for which an upload may delay the server's stop.
STOP_DELAY_SECONDS=5

fail() {
  echo "$*" >&2
  exit 1
}

push() {
  # A promoted server archives its history file first. It cannot know whether the old primary has
  # left a gap, or whether the storage has changed while it was cut off. A backup settles both.
  [[ $1 != *.history ]] || echo "$1" >"$BACKUP_DUE"

  # pgBackRest's archive-push-queue-max would drop the file too, but would not tell the next backup.
  if is_queue_full; then
    echo "$1" >"$BACKUP_DUE"
    echo "dropped $1 instead of archiving it, because more than $QUEUE_MB MiB of WAL are waiting" >&2
    return
  fi

  # A broken storage must not delay a stop or a rewind. The next primary archives the file.
  if [[ -e $ARCHIVE_FAILS ]] && ! is_server_running; then
    fail "did not archive $1, because the previous attempt has failed"
  fi

  trap 'touch "$ARCHIVE_FAILS"' EXIT
  until_server_stops upload "$1" || fail "could not archive $1"
  trap - EXIT
  rm -f "$ARCHIVE_FAILS"
}

is_server_running() {
  grep -qs '^ready' postmaster.pid
}

# Runs a function of this script. PostgreSQL refuses clients during its stop and waits for the
# archive_command, so a storage that does not answer must not hold that command.
until_server_stops() {
  local worker watcher status=0
  # timeout passes a signal on to all processes of the command.
  timeout infinity bash "$0" "$@" &
  worker=$!
  (
    while is_server_running; do sleep 1; done
    sleep "$STOP_DELAY_SECONDS"
    kill "$worker"
  ) &>/dev/null &
  watcher=$!

  wait "$worker" || status=$?
  kill "$watcher" 2>/dev/null || true
  return "$status"
}

upload() {
  [[ ! -e $NEWER_STORAGE ]] || source "$NEWER_STORAGE"
  open_repository "$SERVICE"
  export PGBACKREST_STANZA=$SERVICE_ID
  [[ $1 != *.history ]] || queue_missing_segments
  pgbackrest archive-push "pg_wal/$1"
}

is_queue_full() {
  local waiting=(pg_wal/archive_status/*.ready)
  ((${#waiting[@]} * SEGMENT_MB > QUEUE_MB))
}

# A promoted server assumes that the old primary has archived all full segments, but that server may
# have failed before. This server still has the newest segments (wal_keep_size).
queue_missing_segments() {
  local status segment archived
  for status in $(printf '%s\n' pg_wal/archive_status/* | grep -E '/[0-9A-F]{24}\.(done|ready)$' | sort --reverse); do
    segment=$(basename "${status%.*}")
    archived=$(pgbackrest repo-ls "archive/$SERVICE_ID/$(<PG_VERSION)-1/${segment:0:16}" --filter="^$segment-")
    [[ ! $archived ]] || return 0
    [[ $status == *.ready ]] || mv "$status" "${status%.done}.ready"
  done
}

# Runs with the settings of `restore_data`. PostgreSQL takes any exit code up to 125 for the end of
# the archive, so a failure of the storage would end the recovery early.
get() {
  pgbackrest archive-get "$1" "$2" || exit $(($? == 1 ? 1 : 126))
}

"$@"
