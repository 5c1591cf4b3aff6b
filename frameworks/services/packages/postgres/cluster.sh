# Several servers under Patroni. An element of $SERVERS is NAME,ADDRESS:SQL_PORT,ADDRESS:API_PORT.

# Prints the elements of $SERVERS, without the server with the name $1.
servers_except() {
  local server
  for server in $SERVERS; do
    [[ $server == "$1",* ]] || echo "$server"
  done
}

# Prints primary, streaming, detached or silent for the server at ADDRESS:SQL_PORT.
state_of() {
  sql "$1" "SELECT CASE
    WHEN NOT pg_is_in_recovery() THEN 'primary'
    WHEN (SELECT status FROM pg_stat_wal_receiver) = 'streaming' THEN 'streaming'
    ELSE 'detached' END" 2>/dev/null || echo silent
}

# Prints ADDRESS:SQL_PORT of the primary. Fails if there is no primary besides the server $1.
primary_except() {
  local address
  while IFS=, read -r _ address _; do
    [[ $(state_of "$address") == primary ]] && echo "$address" && return
  done < <(servers_except "$1")
  return 1
}

# Succeeds if this server accepts writes and holds the leader's lease.
is_ready_primary() {
  https "$SELF_API/primary" --max-time 3 &>/dev/null
}

# Succeeds if this replica follows the primary, and a failover would find a successor.
is_ready_replica() {
  local status cluster
  status=$(https "$SELF_API/patroni" --max-time 3 2>/dev/null) || return
  [[ $status == *'"replication_state": "streaming"'* ]] || return
  [[ $SYNCHRONOUS != false ]] || return 0

  # A promotion clears the synchronous replica in etcd, and the status notices that only in
  # Patroni's next loop. The status therefore decides only while etcd does not answer.
  if cluster=$(https "$SELF_API/cluster" --max-time 3); then
    [[ $cluster == *'"role": "sync_standby"'* ]]
  else
    [[ $status == *'"sync_standby": true'* ]]
  fi
}

# Patroni's callback: `on_role_change EVENT ROLE`.
on_role_change() {
  if [[ $1 == on_stop ]]; then
    admit_app_as replica
    return
  fi

  admit_app_as "$2"
  pg_ctl reload --silent
  [[ $2 != primary ]] || move_etcd_leader_from "$NODE_ADDRESS"
}

# Stores the settings that Patroni takes only from etcd.
publish_settings() {
  local member request
  request=$(jq --arg key "/service/$SERVICE/config" '{key: ($key | @base64), value: @base64}' "$CONF/cluster.json")
  for member in $MEMBER_ADDRESSES; do
    etcd_call "$member" kv/put "$request" &>/dev/null && return
  done
  again "etcd has no majority"
}

require_other_copy() {
  [[ $(servers_except "$SUBJECT_NAME") ]] || fail "$SUBJECT_NAME has the only copy of the data"
}

cluster_can_spare_subject() {
  local name address
  # A subject that does not replicate can go if a primary exists, even if other replicas are down.
  if [[ $(state_of "$SUBJECT_ADDRESS:$SUBJECT_PORT_SQL") =~ detached|silent ]]; then
    primary_except "$SUBJECT_NAME" >/dev/null ||
      fail "no other server is the primary, so $SUBJECT_NAME may have commits that all other servers lack"
    return
  fi

  while IFS=, read -r name address _; do
    [[ $(state_of "$address") =~ primary|streaming ]] || fail "$name is neither the primary nor a connected replica"
  done < <(servers_except "$SUBJECT_NAME")

  # Without etcd, the primary accepts writes only while it reaches all replicas.
  etcd_has_majority || fail "etcd has no majority"
}

# With synchronous replication, Patroni chooses the synchronous replica.
hand_over() {
  local api=$SUBJECT_ADDRESS:$SUBJECT_PORT_API answer
  https "$api/primary" &>/dev/null || return 0
  answer=$(https "$api/switchover" --max-time 60 --json "{\"leader\": \"$SUBJECT_NAME\"}") ||
    again "could not switch the primary: $answer"
}

# Runs before the subject's data is given up. Patroni by itself promotes no replica that may lack
# commits, so after a forced replacement of the primary the service would wait for ever.
ensure_other_primary() {
  local cluster successor answer
  ! primary_except "$SUBJECT_NAME" >/dev/null || return 0

  cluster=$(https "$SELF_API/cluster") || again "Patroni on $NODE_NAME cannot reach etcd"
  jq --exit-status 'all(.members[]; .role != "leader")' <<<"$cluster" >/dev/null ||
    again "the lease of the old primary has not yet expired"

  successor=$(most_advanced_replica) || exit
  answer=$(https "$SELF_API/failover" --max-time 60 --json "{\"candidate\": \"$successor\"}") ||
    again "could not promote $successor: $answer"
}

# Prints the name of the replica with the most WAL. Waits for all replicas, because a replica that
# does not answer may have the newest commits.
most_advanced_replica() {
  local name api statuses=
  while IFS=, read -r name _ api; do
    statuses+=$(https "$api/health") ||
      again "$name does not answer; if its data is lost for ever too, replace it with --force"
  done < <(servers_except "$SUBJECT_NAME")
  jq --slurp --raw-output 'max_by([.timeline, (.xlog | [.received_location, .replayed_location] | max)]).patroni.name' \
    <<<"$statuses"
}

# The primary keeps a limited amount of WAL. A replica that needs older WAL can never catch up.
reclone_if_stranded() {
  local primary position is_stranded
  primary=$(primary_except "$NODE_NAME") || return 0
  [[ $(state_of "$SELF") == detached ]] || return 0

  # A replica has no position of receipt until it has replayed all of its own WAL.
  position=$(sql "$SELF" 'SELECT greatest(received, pg_last_wal_replay_lsn())
    FROM pg_last_wal_receive_lsn() AS received WHERE received IS NOT NULL')
  [[ $position ]] || return 0

  # The first eight digits of a file's name are the timeline.
  is_stranded=$(sql "$primary" "SELECT substr(pg_walfile_name('$position'), 9) < min(substr(name, 9))
    FROM pg_ls_waldir() WHERE name ~ '^[0-9A-F]{24}$'")
  [[ $is_stranded == t ]] || return 0

  # An invalidated slot never keeps WAL again. Patroni creates a new slot.
  sql "$primary" "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE slot_name = '${NODE_NAME/-/_}' AND wal_status = 'lost'"
  https "$SELF_API/reinitialize" --max-time 60 --json '{}'
}

# Succeeds if Patroni has postponed a setting.
has_pending_restart() {
  [[ $(https "$SELF_API/patroni" 2>/dev/null) == *'"pending_restart": true'* ]]
}

# Restarts only PostgreSQL, so a primary keeps its role.
restart_if_pending() {
  local answer
  has_pending_restart || return 0
  [[ $(state_of "$SELF") != detached ]] || again "$NODE_NAME has not yet received the primary's limits"
  answer=$(https "$SELF_API/restart" --max-time 300 --json '{}') || again "could not restart $NODE_NAME: $answer"
}

require_no_patroni() {
  ! https "$SELF_API/liveness" --no-fail-with-body &>/dev/null ||
    fail "$NODE_NAME still needs etcd; run \`mezzo service node restart $SERVICE $NODE_NAME\`"
}
