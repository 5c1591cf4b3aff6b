# Cassandra starts with one replica of all accounts. The second and the third node each add one replica, so that every
# quorum includes a node that already has the accounts.
replicate_accounts() {
  cql "ALTER KEYSPACE system_auth WITH replication =
    {'class': 'NetworkTopologyStrategy', '$DATACENTER': $(ring_size)}" || again "could not replicate the accounts: $(<reply)"
  repair system_auth
}

# Runs the statement $1 as the superuser. The jars lack cqlsh, so this function speaks version 4
# of the native protocol. The file `reply` gets the text of the last response.
cql() {
  local LC_ALL=C startup='\x01' query='\x07' auth_response='\x0f' quorum='\x00\x04'
  echo 'no response' >reply
  {
    cql_request "$startup" '\x00\x01\x00\x0bCQL_VERSION\x00\x053.0.0' &&
      cql_request "$auth_response" "$(with_length "\x00cassandra\x00${PASSWORD//\\/\\\\}")" &&
      cql_request "$query" "$(with_length "${1//\\/\\\\}")$quorum\x00"
  } 5<>"/dev/tcp/$NODE_ADDRESS/$NODE_PORT_CQL"
}

# `cql_request OPCODE BODY`, both with escape sequences. The opcode of an error is 0.
cql_request() {
  local opcode length
  printf %b "\x04\x00\x00\x00$1$(with_length "$2")" >&5
  read -r _ _ _ _ opcode length < <(head -c 9 <&5 | od -An -tx1) || return
  head -c "$((16#${length// /}))" <&5 | tr -cd '[:print:]' >reply
  [[ $opcode != 00 ]]
}

# Prepends the number of bytes as a 32-bit integer.
with_length() {
  local length
  length=$(printf %b "$1" | wc -c)
  printf '\\x00\\x00\\x%02x\\x%02x%s' $((length >> 8)) $((length & 255)) "$1"
}
