# The accounts of clients.

# A restored server has the passwords of another service, including an old password that was not retired.
create_accounts() {
  sql "$SELF" "
    CREATE DATABASE IF NOT EXISTS app;
    CREATE USER IF NOT EXISTS root, app ACCOUNT LOCK;
    ALTER USER root IDENTIFIED BY '$ROOT_PASSWORD', app IDENTIFIED BY '$APP_PASSWORD' ACCOUNT UNLOCK;
    ALTER USER root DISCARD OLD PASSWORD, app DISCARD OLD PASSWORD;
    GRANT ALL ON *.* TO root WITH GRANT OPTION;
    GRANT ALL ON app.* TO app" 1m
}

# Changes the password of the user $1. A plain IDENTIFIED BY keeps the secondary password, so the password that clients
# use works after each statement, wherever an earlier attempt has ended.
set_password() {
  local primary statements
  if [[ $KEEP_OLD_PASSWORD == true ]]; then
    statements="ALTER USER $1 IDENTIFIED BY '$OLD_PASSWORD'; ALTER USER $1 IDENTIFIED BY '$NEW_PASSWORD' RETAIN CURRENT PASSWORD"
  else
    statements="ALTER USER $1 IDENTIFIED BY '$NEW_PASSWORD'; ALTER USER $1 DISCARD OLD PASSWORD"
  fi
  primary=$(members_seen_by "$SELF" "member_role = 'PRIMARY'") && [[ $primary ]] || again "$NODE_NAME knows no primary"
  sql "$primary" "$statements" 1m 2>error || again "could not change the password of $1: $(<error)"
  await_secondaries "$primary" || again "some servers have not yet applied the password of $1"
}

# Waits until all online members have the transactions of the member $1. Other members catch up before they are ready.
await_secondaries() {
  local gtids members member
  gtids=$(transactions_of "$1") && members=$(members_seen_by "$1" "member_state = 'ONLINE'") || return
  for member in $members; do
    [[ $(sql "$member" "SELECT WAIT_FOR_EXECUTED_GTID_SET('$gtids', 50)" 1m) == 0 ]] || return
  done
}
