# Functions for all node types. A `peer` is NAME,ADDRESS,HTTP_PORT.

# Runs `hdfs dfs` with the client files in the directory $1. Other packages call it in tasks with `software`.
hdfs_dfs() {
  CONF=$1 java_tool org.apache.hadoop.fs.FsShell "${@:2}"
}

# The jars have checksums, so verifying their classes would only delay the start.
hdfs_tool() {
  java_tool -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote "org.apache.hadoop.hdfs.$1" "${@:2}"
}

hdfs_server() {
  getent ahosts "$HOSTNAME" >/dev/null || fail "the host name $HOSTNAME does not resolve; add it to /etc/hosts on the agent"
  await_peer_names
  # The jars lack the web pages, but no server starts without their directories.
  mkdir -p resources/webapps/{hdfs,journal,datanode,static}
  CLASSPATH=resources java_server "-Xmx${HEAP}m" -Dlog.level=INFO "org.apache.hadoop.hdfs.$1"
}

# Hadoop ignores a peer whose name does not resolve at startup.
await_peer_names() {
  local host
  for host in $PEER_HOSTS; do
    until getent ahosts "$host" >/dev/null; do
      echo "waiting for the DNS name $host" >&2
      sleep 1
    done
  done
}

listens_on() {
  : 2>/dev/null <>"/dev/tcp/$NODE_ADDRESS/$1"
}

# Prints the peers in the list $1, except the subject.
without_subject() {
  local peer
  for peer in $1; do
    [[ $peer == "$SUBJECT_NAME",* ]] || echo "$peer"
  done
}

# Prints a value without quotes and backslashes: `jmx PEER SERVICE BEAN ATTRIBUTE`.
jmx() {
  local address port response pattern=" $4 : ([^[:cntrl:]]*)"
  IFS=, read -r _ address port <<<"$1"
  response=$(http_request GET "$address" "$port" "/jmx?get=Hadoop:service=$2,name=$3::$4" 2>/dev/null | tr -d '\\"') || return 1
  [[ $response =~ $pattern ]] && echo "${BASH_REMATCH[1]}"
}
