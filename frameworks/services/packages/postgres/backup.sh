# Backups of the primary. pgbackrest.bash archives the WAL between them.

# Days after which a backup is full again. Other backups store only the changed blocks.
FULL_BACKUP_DAYS=7

# Ends the check of the primary. The code 11 starts a backup, which closes a gap, or fails and is
# reported.
exit_as_leader() {
  [[ ! -e $ARCHIVE_FAILS && ! -e $ARCHIVE_GAP ]] || exit 11
  exit 10
}

# Prints the summary that backups.j2 reads.
back_up() {
  local stanzas options=(--repo1-retention-full="$BACKUP_DAYS")
  open_repository "$SERVICE"
  export PGBACKREST_STANZA=$SERVICE_ID
  share_storage_with_servers

  backrest stanza-create || fail_backup
  stanzas=$(list_backups)
  if has_open_gap "$stanzas"; then
    options+=(--type=full --annotation=follows=gap)
  elif ! has_recent_full_backup "$stanzas"; then
    options+=(--type=full)
  fi
  backrest backup "${options[@]}" || fail_backup

  # PostgreSQL can recover only to a time that a commit follows, and an idle database has no
  # commits.
  sql "$SELF" 'SELECT pg_current_xact_id()' >/dev/null || again "$NODE_NAME is no longer the primary"
  stanzas=$(list_backups)
  has_open_gap "$stanzas" || rm -f "$ARCHIVE_GAP"
  summarize_backups "$stanzas"
}

# A replica that is down gets the storage at its start.
share_storage_with_servers() {
  local address
  share_storage "$SELF" || again "$NODE_NAME does not answer"
  while IFS=, read -r _ address _; do
    share_storage "$address" || true
  done < <(servers_except "$NODE_NAME")
}

fail_backup() {
  [[ $(state_of "$SELF") == primary ]] || again "$NODE_NAME is no longer the primary"
  [[ ! -e $ARCHIVE_GAP ]] || fail "the archive of WAL has a gap, and the backup that would close it failed: $(last_error)"
  fail "could not back up: $(last_error)"
}

# Succeeds if the archive has a gap, and no backup of the list $1 has begun after it. WAL files sort
# by their age.
has_open_gap() {
  [[ -e $ARCHIVE_GAP ]] &&
    jq --exit-status --arg gap "$(<"$ARCHIVE_GAP")" 'all(.[].backup[]; .archive.start <= $gap)' <<<"$1" >/dev/null
}

# The hour keeps a daily schedule from missing the limit by minutes.
has_recent_full_backup() {
  jq --exit-status --argjson since "$((EPOCHSECONDS - FULL_BACKUP_DAYS * 86400 + 3600))" \
    'any(.[].backup[]; .type == "full" and .timestamp.start > $since)' <<<"$1" >/dev/null
}

# A gap lies between the backup that has closed it and the previous backup. Only the newest gaps fit
# into the output.
summarize_backups() {
  jq --compact-output '[.[].backup[] | {time: (.timestamp.stop + 1 | todate), follows: .annotation.follows}] | {
    first: .[0].time,
    last: .[-1].time,
    gaps: [range(1; length) as $i | select(.[$i].follows == "gap") | "between \(.[$i - 1].time) and \(.[$i].time)"]
      | .[-5:] | join(", or ")
  }' <<<"$1"
}
