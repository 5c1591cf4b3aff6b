# Backups of the primary. pgbackrest.bash archives the WAL between them.

# Days after which a backup is full again. Other backups store only the changed blocks.
FULL_BACKUP_DAYS=7

require_backups() {
  fail "backups are off; run \`mezzo service update $SERVICE --set backups=true\`"
}

# Prints the summary that backups.j2 reads.
back_up() {
  local stanzas options=(--repo1-retention-full="$BACKUP_DAYS")
  open_repository "$SERVICE"
  export PGBACKREST_STANZA=$SERVICE_ID
  share_storage_with_servers

  # This failure costs the server nothing, so the backup is repeated until the storage is back.
  backrest stanza-create || { touch "$BACKUP_DUE" && fail_backup; }
  stanzas=$(list_backups)
  if has_dropped_wal || ! has_recent_full_backup "$stanzas"; then
    options+=(--type=full)
  fi
  backrest backup "${options[@]}" || fail_backup

  # PostgreSQL can recover only to a time that a commit follows, and an idle database has no
  # commits.
  sql "$SELF" 'SELECT pg_current_xact_id()' >/dev/null || again "$NODE_NAME is no longer the primary"
  stanzas=$(list_backups)
  is_still_due "$stanzas" || rm -f "$BACKUP_DUE"
  summarize_backups "$stanzas"
}

# A replica that does not answer gets the storage at its start, or with the backup that follows its
# promotion.
share_storage_with_servers() {
  local address
  share_storage "$SELF" || again "$NODE_NAME does not answer"
  while IFS=, read -r _ address _; do
    share_storage "$address" || true
  done < <(servers_except "$NODE_NAME")
}

fail_backup() {
  [[ $(state_of "$SELF") == primary ]] || again "$NODE_NAME is no longer the primary"
  ! has_dropped_wal || fail "the archive of WAL has a gap, and the backup that would close it failed: $(last_error)"
  fail "could not back up: $(last_error)"
}

has_dropped_wal() {
  [[ -s $BACKUP_DUE && $(<"$BACKUP_DUE") != *.history ]]
}

# Succeeds if no backup of the list $1 has begun after the file in $BACKUP_DUE. WAL files sort by
# their age.
is_still_due() {
  [[ -e $BACKUP_DUE ]] &&
    jq --exit-status --arg file "$(<"$BACKUP_DUE")" 'all(.[].backup[]; .archive.start <= $file)' <<<"$1" >/dev/null
}

# The hour keeps a daily schedule from missing the limit by minutes.
has_recent_full_backup() {
  jq --exit-status --argjson since "$((EPOCHSECONDS - FULL_BACKUP_DAYS * 86400 + 3600))" \
    'any(.[].backup[]; .type == "full" and .timestamp.start > $since)' <<<"$1" >/dev/null
}

# Finds the gaps in the archive itself, because the server that caused a gap may be lost. Only the
# newest gaps fit into the output.
summarize_backups() {
  positions_after_gaps >gaps
  jq --compact-output --slurpfile after_gaps gaps '
    def number: reduce explode[] as $digit (0; . * 16 + $digit - (if $digit < 65 then 48 else 55 end));
    def position: (.[8:16] | number) * 256 + (.[16:24] | number);

    [.[].backup[] | {time: (.timestamp.stop + 1 | todate), start: (.archive.start | position)}]
    | [range(1; length) as $i | .[$i - 1] as $earlier | .[$i] as $later
        | select(any($after_gaps[]; $earlier.start < . and . <= $later.start))
        | "between \($earlier.time) and \($later.time)"] as $gaps
    | {first: .[0].time, last: .[-1].time, gaps: ($gaps[-5:] | join(", or "))}' <<<"$1"
}

# Prints the position of each archived segment whose predecessor is missing on all timelines. The
# list of segments can exceed the hook's memory.
positions_after_gaps() {
  local digits position previous=
  pgbackrest repo-ls "archive/$SERVICE_ID" --recurse | grep -oE '[0-9A-F]{24}-' | cut -c 9-24 |
    LC_ALL=C sort --unique --buffer-size=16M --temporary-directory=. |
    while read -r digits; do
      position=$((16#${digits:0:8} * 256 + 16#${digits:8}))
      [[ ! $previous ]] || ((position == previous + 1)) || echo "$position"
      previous=$position
    done
}
