# Membership in the replication group.

MEMBERS=performance_schema.replication_group_members

# Prints PRIMARY, SECONDARY, MINORITY, RECOVERING, OFFLINE, ERROR or SILENT for the member $1.
# MySQL itself reports a member of a minority as ONLINE.
state_of() {
  sql "$1" "SELECT IFNULL((
    SELECT CASE
      WHEN member_state != 'ONLINE' THEN member_state
      WHEN (SELECT AVG(member_state = 'UNREACHABLE') FROM $MEMBERS) >= 0.5 THEN 'MINORITY'
      ELSE member_role END
    FROM $MEMBERS WHERE member_id = @@server_uuid), 'OFFLINE')" 2>/dev/null || echo SILENT
}

is_online() {
  [[ $(state_of "$1") =~ PRIMARY|SECONDARY ]]
}

is_serving() {
  case $(state_of "$SELF") in
    PRIMARY) exit 10 ;;
    SECONDARY) exit 0 ;;
    *) exit 1 ;;
  esac
}

# `members_seen_by MEMBER [CONDITION]`
members_seen_by() {
  sql "$1" "SELECT CONCAT(member_host, ':', member_port) FROM $MEMBERS WHERE ${2:-TRUE}"
}

# Succeeds if the member $1 is in a working group that lacks the member $2.
is_online_without() {
  local members
  members=$(members_seen_by "$1" 2>/dev/null) && ! grep -qxF "$2" <<<"$members" && is_online "$1"
}

# `start_replication MEMBER SEED BOOTSTRAP`. The bootstrap flag is never stored, because it could create a second group.
start_replication() {
  sql "$1" "
    SET GLOBAL group_replication_group_seeds = '$2', GLOBAL group_replication_bootstrap_group = $3;
    START GROUP_REPLICATION USER = 'mezzo', PASSWORD = '$MYSQL_PWD';
    SET GLOBAL group_replication_bootstrap_group = OFF" 5m
}

# The group rejects a restarted server until it has expelled the old process.
join_through() {
  local peer
  for peer in "${@#*,}"; do
    if is_online_without "$peer" "$SELF"; then
      start_replication "$SELF" "$peer" OFF
      return
    fi
  done
}

# Works without the scheduler. Remembers the members, because $SERVERS lacks the servers that were added later.
stay_in_group() {
  local members known=
  while sleep 2; do
    # shellcheck disable=SC2086 # Both variables are lists.
    case $(state_of "$SELF") in
      PRIMARY | SECONDARY) members=$(members_seen_by "$SELF") && known=$members && sleep 8 ;;
      ERROR) sql "$SELF" 'STOP GROUP_REPLICATION' 5m ;;
      OFFLINE) join_through $known $SERVERS ;;
    esac || true
  done
}

create_group() {
  while [[ $(state_of "$SELF") == SILENT ]]; do sleep 1; done
  verify_restored_transactions
  [[ $(state_of "$SELF") != OFFLINE ]] || start_replication "$SELF" '' ON
  until [[ $(sql "$SELF" 'SELECT @@super_read_only') == 0 ]]; do sleep 1; done
  create_accounts
}

subject_has_left() {
  is_online_without "$SELF" "$SUBJECT_ADDRESS:$SUBJECT_PORT_SQL"
}

# Asks every peer, because the group lists a dead member as ONLINE for a few more seconds.
group_can_spare_subject() {
  local server
  ! subject_has_left || return 0
  for server in $SERVERS; do
    [[ $server == "$SUBJECT_NAME",* ]] || is_online "${server#*,}" || fail "${server%,*} is not online in a majority"
  done
  if [[ $OPERATION =~ replace|remove ]]; then
    is_online "$SUBJECT_ADDRESS:$SUBJECT_PORT_SQL" || fail "the group has not yet expelled $SUBJECT_NAME"
  fi
}

# Open transactions get 30 seconds. Only a member with the lowest version can become the primary.
hand_over() {
  local subject=$SUBJECT_ADDRESS:$SUBJECT_PORT_SQL successor
  [[ $(state_of "$subject") == PRIMARY ]] || return 0
  successor=$(sql "$subject" "SELECT member_id FROM $MEMBERS
    WHERE member_state = 'ONLINE' AND member_role = 'SECONDARY'
    AND INET_ATON(member_version) = (SELECT MIN(INET_ATON(member_version)) FROM $MEMBERS) LIMIT 1") ||
    again "$SUBJECT_NAME does not answer"
  [[ $successor ]] || return 0
  sql "$subject" "SELECT group_replication_set_as_primary('$successor', 30)" 5m || again "could not switch the primary"
}

# A silent server may have the newest commits, or be part of a group that still works.
recover_group() {
  local server
  for server in $SERVERS; do
    case $(state_of "${server#*,}") in
      OFFLINE) ;;
      PRIMARY | SECONDARY) return ;;
      SILENT) again "${server%,*} does not answer; if its data is lost for ever, use \`node replace --force\`, which loses the commits that only this server has" ;;
      *) again "${server%,*} has not yet left the old group" ;;
    esac
  done
  server=$(most_advanced_server)
  start_replication "${server#*,}" '' ON || again "could not start the group on ${server%,*}"
}

most_advanced_server() {
  local server all=
  local -A transactions
  for server in $SERVERS; do
    transactions[$server]=$(transactions_of "${server#*,}") || again "${server%,*} does not answer"
    all+=,${transactions[$server]}
  done
  for server in $SERVERS; do
    is_subset "$all" "${transactions[$server]}" && echo "$server" && return
  done
  again "no server has all transactions; compare their gtid_executed, and use \`node replace --force\`, which loses the commits that only the replaced server has"
}
