own_url() {
  local scheme=http
  [[ ! -e $DATA/config/http.crt ]] || scheme=https
  echo "$scheme://$NODE_ADDRESS:$NODE_PORT_HTTP"
}

# Prints the URL of the peer ADDRESS:PORT. The nodes differ while an update turns TLS on or off.
peer_url() {
  local scheme=http
  curl --silent --noproxy '*' --max-time 15 --output /dev/null "http://$1" || scheme=https
  echo "$scheme://$1"
}

# Takes USER:PASSWORD METHOD URL [BODY]. `http_request` cannot decode the chunked responses.
# The certificate is not checked: it need not name the address, and its expiry must not block its renewal.
request() {
  printf 'Authorization: Basic %s' "$(printf %s "$1" | base64 -w0)" |
    curl --silent --show-error --fail --insecure --noproxy '*' --max-time 15 --header @- \
      --header 'Content-Type: application/json' --header 'Accept: text/plain' --request "$2" ${4:+--data "$4"} "$3"
}

# Sends METHOD PATH [BODY] to the URL $SERVER or to this node.
api() {
  local server=${SERVER:-$(own_url)} http_error=22 status=0
  request "mezzo:$HOOK_PASSWORD" "$1" "$server/$2" "${3:-}" || status=$?
  # A node with an older package has only the user admin.
  if ((status == http_error)) && request "admin:$PASSWORD" "$1" "$server/$2" "${3:-}"; then
    return 0
  fi
  ((status == 0)) || again "$1 /$2 failed on $server"
}

knows_master() {
  case $(api GET '_cat/master?h=node&local=true' 2>/dev/null) in
    "$NODE_NAME") exit 10 ;;
    node-*) exit 0 ;;
    *) exit 1 ;;
  esac
}

# Sets cluster.routing.allocation.$1 to $2, or resets it.
set_allocation() {
  local value=${2:+\"$2\"}
  api PUT _cluster/settings "{\"persistent\": {\"cluster.routing.allocation.$1\": ${value:-null}}}" >/dev/null
}

# Returns whether a table of _cat names the subject. Ends the command if the request fails.
lists_subject() {
  local table
  table=$(api GET "_cat/$1") || exit
  grep -qw "$SUBJECT_NAME" <<<"$table"
}

# Does not wait for green health, which a single node or a cluster of mixed versions may never reach.
gate() {
  local peers
  read -ra peers <<<"$PEERS"
  if [[ $OPERATION == replace ]] && ((${#peers[@]} < 2)); then
    fail "a replacement needs two other nodes to keep a majority; add a node"
  fi
  [[ $OPERATION != remove ]] || copies_fit "${#peers[@]}"
  if ! lists_subject 'nodes?h=name'; then
    primaries_are_active
  elif ((${#peers[@]} > 0)); then
    peers_answer "${peers[@]}"
    [[ $OPERATION == remove ]] || shards_have_other_copies
  fi
}

# Asks every peer, because the master counts a frozen node for half a minute.
peers_answer() {
  local peer
  for peer; do
    (SERVER=$(peer_url "${peer#*,}") api GET _cat/master >/dev/null) || fail "${peer%,*} is not in the cluster"
  done
}

# A shard without replicas would block every restart, so it blocks only a replacement.
shards_have_other_copies() {
  local shard
  shard=$(api GET '_cat/shards?h=index,shard,state,node' | awk -v subject="$SUBJECT_NAME" -v operation="$OPERATION" '
    { shard = $1 "/" $2; copies[shard]++ }
    $4 == subject { here[shard] }
    $4 != subject && $3 ~ /STARTED|RELOCATING/ { elsewhere[shard] }
    END {
      for (shard in here) {
        if (!(shard in elsewhere) && (copies[shard] > 1 || operation == "replace")) { print shard; exit }
      }
    }')
  [[ ! $shard ]] || fail "the shard $shard has no active copy on another node"
}

primaries_are_active() {
  local status
  status=$(api GET '_cat/health?h=status')
  [[ $status != red ]] || fail "some shards have no active copy, and $SUBJECT_NAME may have their data"
}

# A shard can leave a node only for a node that has no copy yet.
copies_fit() {
  local remaining=$1 index replicas
  api GET '_cat/indices?h=index,rep&expand_wildcards=all' | while read -r index replicas; do
    if ((replicas >= remaining)) && [[ ! $(api GET "$index/_settings") =~ auto_expand_replicas\":\"[0-9] ]]; then
      fail "the index $index needs $((replicas + 1)) nodes, but only $remaining would remain; lower its number_of_replicas"
    fi
  done
}

# Undoes the preparations for a stop or for a cancelled removal, and waits for the recovery of the shards.
rejoin() {
  local health count
  set_allocation enable
  clear_exclusions
  health=$(api GET '_cluster/health?wait_for_events=languid')
  for count in number_of_in_flight_fetch initializing_shards delayed_unassigned_shards; do
    [[ $health == *\"$count\":0* ]] || again "shards are still recovering ($count)"
  done
  [[ $OPERATION != replace ]] || (primaries_are_active) || again "some shards have no active copy, so the old volume stays"
}

decommission() {
  set_allocation exclude._name "$SUBJECT_NAME"
  ! lists_subject 'shards?h=node' || again "$SUBJECT_NAME still has shards"
  # The table does not name a node that has crashed. The node must return if it has the only copy of a shard.
  (primaries_are_active) || again "some shards have no active copy, so $SUBJECT_NAME stays"
  api POST "_cluster/voting_config_exclusions?node_names=$SUBJECT_NAME"
}

confirm_removal() {
  ! lists_subject 'nodes?h=name' || fail "$SUBJECT_NAME is still in the cluster"
  primaries_are_active
  clear_exclusions
}

# Leaves the exclusions of another node alone, because a node can start during a removal.
clear_exclusions() {
  local excluded
  excluded=$(api GET '_cluster/settings?filter_path=persistent.cluster.routing.allocation.exclude._name')
  if [[ $excluded == *\"$SUBJECT_NAME\"* ]]; then
    api DELETE '_cluster/voting_config_exclusions?wait_for_removal=false'
    set_allocation exclude._name
  fi
}
