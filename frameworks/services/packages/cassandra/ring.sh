# An element of $RING is NAME,ADDRESS:PORT. The output of nodetool decides, because it exits with 0 when nodes are down.

ring_size() {
  wc -w <<<"$RING"
}

# Runs on every peer, because gossip lists a dead node as up for about 20 seconds. A removal also needs its subject.
peers_are_up() {
  local status peer
  accepts_clients || fail "$NODE_NAME does not accept clients"
  status=$(nodetool status)
  for peer in $RING; do
    [[ $peer != "$SUBJECT_NAME",* || $OPERATION == remove ]] || continue
    [[ $status == *"UN  ${peer#*,} "* ]] || fail "${peer%,*} is not up and normal"
  done
}

schema_allows_operation() {
  local description schemas releases
  description=$(nodetool describecluster)
  schemas=$(grep -cE '^\s+[0-9a-f-]{36}: \[' <<<"$description")
  releases=$(grep -cE '^\s+[0-9]+\.[0-9]\S*: \[' <<<"$description")
  ((schemas <= releases)) || fail "the nodes have $schemas different schemas"
  [[ $SUBJECT_MODE != restart ]] || check_replication "$description"
}

check_replication() {
  local keyspace copies
  sed -nE 's/^\s*(\w+) -> Replication class: .*=([0-9]+)\}$/\1 \2/p' <<<"$1" | sort -k2nr | while read -r keyspace copies; do
    case $OPERATION in
      remove) ((copies < $(ring_size))) || fail "the keyspace $keyspace needs $copies nodes" ;;
      replace) ((copies > 1)) || fail "the keyspace $keyspace has no second replica" ;;
    esac
  done
}

repair() {
  nodetool repair --full "$@" || again "the repair failed; it needs all replicas"
}

# A repeated command can return while the first command still moves data.
decommission() {
  local output
  output=$(nodetool decommission 2>&1) || again "could not decommission $NODE_NAME: ${output%%$'\n'*}"
  has_mode DECOMMISSIONED || again "$NODE_NAME has not yet handed over its data"
}

resume_join() {
  ! has_mode JOINING_FAILED || nodetool bootstrap resume || again "$NODE_NAME could not copy its data"
}

has_mode() {
  [[ $(nodetool netstats) == *"Mode: $1"* ]]
}

subject_has_left() {
  local status
  status=$(nodetool status)
  [[ $status == *"UN  $NODE_ADDRESS:$NODE_PORT_GOSSIP "* ]] || fail "$NODE_NAME does not see the ring"
  [[ $status != *" $SUBJECT_ADDRESS:$SUBJECT_PORT_GOSSIP "* ]] || fail "$SUBJECT_NAME is still in the ring"
}
