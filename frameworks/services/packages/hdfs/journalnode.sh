# A JournalNode that has missed an edit takes no more writes until the next segment. So only a new segment proves that
# the quorum survives without the subject.
other_journals_take_writes() {
  local peer txid
  for peer in $(without_subject "$JOURNALNODES"); do
    last_written_txid "$peer" >/dev/null || fail "${peer%%,*} does not answer"
  done
  txid=$(start_segment)
  for peer in $(without_subject "$JOURNALNODES"); do
    await_txid "$peer" "$txid"
  done
}

rejoin_quorum() {
  local txid
  [[ -e $DATA/journal/$SERVICE/current/VERSION ]] || again "the journal is not formatted yet"
  txid=$(start_segment)
  await_txid "$NODE_NAME,$NODE_ADDRESS,$NODE_PORT_HTTP" "$txid"
}

# Waits until the journal has all edits since the latest checkpoint.
await_old_segments() {
  local active next segment
  active=$(active_namenode)
  [[ $(namenode_info "$active" JournalTransactionInfo) =~ MostRecentCheckpointTxId:([0-9]+) ]] ||
    again "${active%%,*} does not answer"
  next=$((BASH_REMATCH[1] + 1))
  for segment in "$DATA/journal/$SERVICE"/current/edits_*; do
    if [[ $segment =~ edits_0*$next-0*([0-9]+)$ ]]; then
      next=$((BASH_REMATCH[1] + 1))
    elif [[ $segment =~ edits_inprogress_0*$next$ ]]; then
      return
    fi
  done
  again "the segment with transaction $next is not copied yet"
}

# Prints the first transaction id of the new segment.
start_segment() {
  active_namenode >/dev/null
  [[ $(hdfs_tool tools.DFSAdmin -rollEdits) =~ txid\ ([0-9]+) ]] || again "could not roll the edit log"
  echo "${BASH_REMATCH[1]}"
}

# A JournalNode caches its metrics for ten seconds.
await_txid() {
  local written deadline=$((SECONDS + 30))
  until written=$(last_written_txid "$1") && ((written >= $2)); do
    ((SECONDS < deadline)) || again "${1%%,*} has not written transaction $2"
    sleep 1
  done
}

last_written_txid() {
  jmx "$1" JournalNode "Journal-$SERVICE" LastWrittenTxId
}
