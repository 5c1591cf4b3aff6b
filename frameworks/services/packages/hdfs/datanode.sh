# A DataNode would fill the whole file system. So everything but 90% of the volume counts as reserved.
run_datanode() {
  local used available excess
  read -r used available <<<"$(df --block-size=1 --output=used,avail "$DATA" | tail -n 1)"
  excess=$((used + available - $(<"$DATA/volume-mib") * 1024 * 1024 * 9 / 10))
  export RESERVED_BYTES=$((excess > 0 ? excess : 0))
  hdfs_server server.datanode.DataNode
}

is_registered() {
  [[ $(jmx "$1" DataNode DataNodeInfo BPServiceActorInfo) == *ActorState:RUNNING* ]]
}

datanode_can_be_spared() {
  local peer
  [[ $OPERATION != replace || $REPLICATION != 1 ]] || fail "blocks have only one copy; add a DataNode, and remove $SUBJECT_NAME"
  if is_registered "$SUBJECT_NAME,$SUBJECT_ADDRESS,$SUBJECT_PORT_HTTP"; then
    for peer in $(without_subject "$DATANODES"); do
      is_registered "$peer" || fail "${peer%%,*} is not ready"
    done
    require_spare_copies
  else
    await_subject_dead
    require_all_blocks
  fi
}

require_all_blocks() {
  require_zero NameNodeInfo NumberOfMissingBlocks "blocks are missing"
}

require_spare_copies() {
  require_all_blocks
  require_zero FSNamesystem HighestPriorityLowRedundancyReplicatedBlocks "blocks have only one copy left"
}

# The end of the maintenance drops the old volume's copies, but the counters lag by ten seconds.
await_new_copies() {
  sleep 10
  require_spare_copies
}

# Waits until a counter of the active NameNode is 0: `require_zero BEAN ATTRIBUTE DESCRIPTION`.
require_zero() {
  local active count
  active=$(active_namenode)
  has_left_safe_mode "$active" || again "${active%%,*} is in safe mode"
  count=$(jmx "$active" NameNode "$1" "$2") || again "${active%%,*} does not answer"
  ((count == 0)) || again "$count $3"
}

# The NameNode counts the copies on a silent DataNode until it declares the node dead.
await_subject_dead() {
  local active state
  active=$(active_namenode)
  state=$(admin_state "$active" LiveNodes)
  [[ -z $state ]] || again "${active%%,*} has not declared $SUBJECT_NAME dead yet"
}

# The NameNode drops a dead node's copies within 30 seconds, and its counters lag by ten more. No metric shows that moment.
await_copies_dropped() {
  await_subject_dead
  sleep 40
}

# Waits until both NameNodes report the state $1. A NameNode does not know a subject that died before its own start.
await_admin_state() {
  local peer state
  for peer in $NAMENODES; do
    state=$(admin_state "$peer" LiveNodes)
    [[ $state ]] || state=$(admin_state "$peer" DeadNodes)
    [[ $state == "$1" || -z $state ]] || again "${peer%%,*} reports $SUBJECT_NAME as '$state'"
  done
  require_all_blocks
}

# Prints the subject's state if the NameNode $1 has the subject in its list $2.
admin_state() {
  local nodes pattern="[{,]$SUBJECT_ADDRESS:$SUBJECT_PORT_DATA:[{][^}]*adminState:([^,}]+)"
  nodes=$(namenode_info "$1" "$2") || again "${1%%,*} does not answer"
  [[ ! $nodes =~ $pattern ]] || echo "${BASH_REMATCH[1]}"
}
