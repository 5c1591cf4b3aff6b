# $RING lists the nodes of this data center. An element is NAME,ADDRESS:PORT.
# The output of nodetool decides, because it exits with 0 when nodes are down.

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

# Prints each keyspace of the description $1 with its number of replicas in this data center.
local_replicas() {
  local line
  while read -r line; do
    [[ $line =~ ^([^ ]+)\ -\>.*[{\ ]("$DATACENTER"|replication_factor)=([1-9][0-9]*) ]] || continue
    echo "${BASH_REMATCH[1]} ${BASH_REMATCH[3]}"
  done <<<"$1"
}

check_replication() {
  local keyspace copies
  local_replicas "$1" | sort -k2nr | while read -r keyspace copies; do
    case $OPERATION in
      remove) ((copies < $(ring_size))) || fail "the keyspace $keyspace needs $copies nodes" ;;
      replace) ((copies > 1)) || fail "the keyspace $keyspace has no second replica in $DATACENTER" ;;
    esac
  done
}

repair() {
  nodetool repair --full "$@" || again "the repair failed; it needs all replicas"
}

# Works while other data centers are cut off.
repair_locally() {
  repair --in-local-dc --ignore-unreplicated-keyspaces "$@"
}

# A ring with one data center can still have servers of an older package, which lack AdminMBean.
repair_share() {
  local status
  status=$(nodetool status) || again "$NODE_NAME does not answer"
  if [[ $status != *Datacenter:*Datacenter:* ]]; then
    repair --partitioner-range
  elif [[ $status =~ $'\n'D.\ +([^ ]+) ]]; then
    again "the repair needs ${BASH_REMATCH[1]}, which is down; if its whole data center is gone, run the plan forget"
  else
    admin repairShare
  fi
}

# The first three nodes each add one replica, so that every quorum includes a node that already has the accounts.
replicate_accounts() {
  admin replicateSystemKeyspaces
  if (($(ring_size) == 1)); then repair system_auth; else repair_locally system_auth; fi
}

# Prints whether this data center's superuser exists. After a cancelled update, a node restarts with the older package.
create_account() {
  if [[ ! -e $ADMIN_MARKER && ! $OPERATION =~ deploy|add ]]; then
    echo false
    return
  fi
  replicate_accounts
  if [[ $JOINED_RING ]]; then admin changePassword "$PASSWORD"; else admin copyAccount; fi
  echo true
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

set_password() {
  admin changePassword "$NEW_PASSWORD"
}
