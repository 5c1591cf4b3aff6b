# The members of etcd, in which Patroni elects the primary. $MEMBERS is NAME=PEER_URL,… for all
# nodes, and $MEMBER_ADDRESSES lists their ADDRESS:CLIENT_PORT.

run_etcd() {
  local client=https://$NODE_ADDRESS:$NODE_PORT_CLIENT peer=https://$NODE_ADDRESS:$NODE_PORT_PEER flags
  require_program etcd
  create_node_certificate
  mapfile -t flags <"$DATA/initial-flags"
  [[ ! -e $DATA/continue-alone ]] || found_new_cluster "$peer"

  # Hooks run in other containers, so they request a restart through this pipe. After SIGTERM, etcd
  # would wait for its connections to the lost machines.
  [[ -p $DATA/restart ]] || mkfifo "$DATA/restart"
  (read -r <"$DATA/restart" && kill -KILL $$) &

  # A writer to etcd can run commands on the servers, so both ports require a certificate.
  # A machine with several addresses can connect from an address that its certificate lacks.
  exec etcd --name="$NODE_NAME" --data-dir="$DATA/etcd" "${flags[@]}" \
    --{listen,advertise}-client-urls="$client" --{listen,initial-advertise}-peer-urls="$peer" \
    --{,peer-}client-cert-auth --{,peer-}trusted-ca-file="$PEER_TLS/authority.pem" \
    --{,peer-}cert-file="$PEER_TLS/node.pem" --{,peer-}key-file="$PEER_TLS/node.key" \
    --experimental-peer-skip-client-san-verification \
    --auto-compaction-retention=1h --snapshot-count=10000 --max-wals=2 --max-snapshots=2 --log-level=warn
}

# Turns this member's keys into a new cluster with the peer URL $1. With --force-new-cluster, the
# log can lose entries that this member has applied, and later members then get different keys.
found_new_cluster() {
  rm -rf "$DATA/spare"
  etcdutl snapshot restore "$DATA/etcd/member/snap/db" --skip-hash-check --data-dir="$DATA/spare" \
    --name="$NODE_NAME" --initial-cluster="$NODE_NAME=$1" --initial-advertise-peer-urls="$1" \
    --initial-cluster-token="$SRANDOM"

  sync --file-system "$DATA"
  mv --exchange --no-target-directory "$DATA/spare" "$DATA/etcd"
  rm -r "$DATA/continue-alone" "$DATA/spare"
}

# `etcd_call ADDRESS:CLIENT_PORT METHOD [JSON]`
etcd_call() {
  https "$1/v3/$2" --json "${3:-{\}}"
}

# Succeeds if the member at ADDRESS:CLIENT_PORT is part of a majority.
is_in_majority() {
  https "$1/health" &>/dev/null
}

etcd_has_majority() {
  local member
  for member in $MEMBER_ADDRESSES; do
    is_in_majority "$member" && return
  done
  return 1
}

# An element of $OTHER_MEMBERS is NAME,ADDRESS:CLIENT_PORT.
etcd_can_spare_subject() {
  local member
  for member in $OTHER_MEMBERS; do
    is_in_majority "${member#*,}" || fail "${member%,*} is down, or not part of a majority"
  done
}

# Runs on a working member before the subject joins. Removes the subject's predecessor, and the
# members of nodes that no longer exist.
remove_lost_members() {
  local self=$NODE_ADDRESS:$NODE_PORT_CLIENT members lost id
  # A member that has started without a majority does not answer.
  members=$(etcd_call "$self" cluster/member/list) || continue_alone
  lost=$(jq --raw-output '.members[]
    | select((.name == env.SUBJECT_NAME and .clientURLs) or ("=\(.peerURLs[0])," | inside(env.MEMBERS + ",") | not))
    | .ID' <<<"$members")

  for id in $lost; do
    is_in_majority "$self" || continue_alone
    etcd_call "$self" cluster/member/remove "{\"ID\": \"$id\"}" || again "could not remove a lost member of etcd"
  done
}

# Restarts this member as a cluster of its own, if the user has given up all other members.
continue_alone() {
  [[ $IS_LAST_MEMBER == true ]] ||
    again "etcd has no majority; if another member is lost for ever too, replace it with --force"
  touch "$DATA/continue-alone"
  echo | timeout 5 tee "$DATA/restart" || true
  again "$NODE_NAME restarts without the lost members"
}

# Decides how a member with an empty volume starts.
enroll_member() {
  local member members
  rm -rf "$DATA/etcd"
  for member in $MEMBER_ADDRESSES; do
    if members=$(etcd_call "$member" cluster/member/list 2>/dev/null); then
      join_members "$member" "$members"
      return
    fi
  done

  [[ $HAS_MEMBERS == false ]] || again "no member of etcd answers; replace the members that are lost for ever with --force"
  printf '%s\n' "--initial-cluster=$MEMBERS" "--initial-cluster-token=$TOKEN" >"$DATA/initial-flags"
}

# `join_members ADDRESS:CLIENT_PORT MEMBER_LIST`
join_members() {
  local url=https://$NODE_ADDRESS:$NODE_PORT_PEER members=$2
  if [[ $members != *"\"$url\""* ]]; then
    members=$(etcd_call "$1" cluster/member/add "{\"peerURLs\": [\"$url\"]}") ||
      again "etcd does not accept a new member yet: $members"
  fi

  # etcd matches the other members by their URLs.
  jq --raw-output --arg url "$url" '.members
    | map((if .peerURLs[0] == $url then env.NODE_NAME else .ID end) + "=" + .peerURLs[0])
    | "--initial-cluster=" + join(","), "--initial-cluster-state=existing"' <<<"$members" >"$DATA/initial-flags"
}

# Keeps etcd's leader away from the primary's address $1. A new leader of etcd renews all leases, so
# a failover takes seconds longer if both fail together. This optimization never fails.
move_etcd_leader_from() {
  local member status leader= successor=
  for member in $MEMBER_ADDRESSES; do
    status=$(etcd_call "$member" maintenance/status 2>/dev/null) || continue
    if [[ $member != "$1":* ]]; then
      successor=$(jq --raw-output .header.member_id <<<"$status")
    elif jq --exit-status '.leader == .header.member_id' <<<"$status" >/dev/null; then
      leader=$member
    fi
  done

  if [[ $leader && $successor ]]; then
    etcd_call "$leader" maintenance/transfer-leadership "{\"targetID\": \"$successor\"}" >/dev/null || true
  fi
}
