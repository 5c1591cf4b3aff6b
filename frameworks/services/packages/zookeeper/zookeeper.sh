is_serving() {
  case $(tcp_request "$NODE_ADDRESS" "$NODE_PORT_CLIENT" srvr 2>/dev/null) in
    *'Mode: leader'*) exit 10 ;;
    *'Mode: follower'*) exit 0 ;;
    *) exit 1 ;;
  esac
}

# Asks every server, because the leader counts a dead follower for a few more seconds.
peers_are_synced() {
  local server name address port report followers=0 synced=
  for server in $SERVERS; do
    IFS=, read -r name address port <<<"$server"
    report=$(tcp_request "$address" "$port" mntr) || true
    if [[ $report =~ zk_server_state.follower ]]; then
      followers=$((followers + 1))
    elif [[ $report =~ zk_synced_followers.([0-9]+) ]]; then
      synced=${BASH_REMATCH[1]}
    elif [[ $name != "$SUBJECT_NAME" ]]; then
      fail "$name is not in the quorum"
    fi
  done
  [[ $synced ]] || fail "no server leads"
  ((synced >= followers)) || fail "only $synced of $followers followers are in sync"
}
