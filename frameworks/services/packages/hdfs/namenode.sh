# `-force` only overwrites the remains of an interrupted attempt, because no NameNode has run on these directories.
initialize_namenode() {
  await_peer_names
  write_hosts
  if [[ $NODE_MODE == bootstrap && $NODE_INDEX == 0 ]]; then
    hdfs_tool server.namenode.NameNode -format -force || again "could not format the file system"
    hdfs_tool tools.DFSZKFailoverController -formatZK -force || again "could not prepare ZooKeeper"
  else
    active_namenode >/dev/null
    hdfs_tool server.namenode.NameNode -bootstrapStandby -force || again "could not copy the active NameNode's image"
  fi
}

run_namenode() {
  write_hosts
  hdfs_server server.namenode.NameNode
}

# Ignores safe mode, which lasts until the DataNodes have started.
namenode_is_serving() {
  listens_on "$NODE_PORT_ZKFC"
  listens_on "$NODE_PORT_RPC"
  case $(ha_state "$NODE_NAME,$NODE_ADDRESS,$NODE_PORT_HTTP") in
    active) exit 10 ;;
    standby) exit 0 ;;
    *) exit 1 ;;
  esac
}

other_namenode_can_lead() {
  local other
  other=$(without_subject "$NAMENODES")
  [[ $(ha_state "$other") =~ active|standby ]] || fail "${other%%,*} is neither active nor standby"
  has_left_safe_mode "$other" || fail "${other%%,*} is in safe mode"
  active_namenode >/dev/null
}

hand_over() {
  local other
  other=$(without_subject "$NAMENODES")
  [[ $(ha_state "$other") == active ]] || hdfs_tool tools.DFSHAAdmin -failover "$SUBJECT_NAME" "${other%%,*}" ||
    again "could not fail over to ${other%%,*}"
}

await_block_reports() {
  has_left_safe_mode "$NODE_NAME,$NODE_ADDRESS,$NODE_PORT_HTTP" || again "$NODE_NAME is in safe mode"
}

# Lists the DataNodes that are out of service, except the node $1. HDFS admits all unlisted DataNodes.
write_hosts() {
  local node name address port operation state entries=
  for node in $LEAVING_DATANODES; do
    IFS=, read -r name address port operation <<<"$node"
    [[ $name != "${1:-}" ]] || continue
    # After a day of maintenance, HDFS replaces the node's copies.
    state="\"IN_MAINTENANCE\", \"maintenanceExpireTimeInMS\": $(date --date tomorrow +%s000)"
    [[ $operation != remove ]] || state='"DECOMMISSIONED"'
    entries+="{\"hostName\": \"$address\", \"port\": $port, \"adminState\": $state},"
  done
  echo "[${entries%,}]" >"$DATA/hosts.json"
}

refresh_hosts() {
  write_hosts "$@"
  hdfs_tool tools.DFSAdmin -fs "hdfs://$NODE_HOST:$NODE_PORT_RPC" -refreshNodes || again "could not reload the hosts file"
}

balance() {
  local no_movable_block=254 no_progress=253 status=0
  hdfs_tool server.balancer.Balancer -threshold "$ARG_THRESHOLD" || status=$?
  ((status == 0 || status == no_movable_block || status == no_progress))
}

active_namenode() {
  local peer
  for peer in $NAMENODES; do
    [[ $(ha_state "$peer") == active ]] && echo "$peer" && return
  done
  again "no NameNode is active"
}

has_left_safe_mode() {
  [[ $(jmx "$1" NameNode FSNamesystemState FSState) == Operational ]]
}

ha_state() {
  jmx "$1" NameNode NameNodeStatus State
}

namenode_info() {
  jmx "$1" NameNode NameNodeInfo "$2"
}
