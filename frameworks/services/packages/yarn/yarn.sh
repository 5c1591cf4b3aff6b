# A `peer` is NAME,ADDRESS,HTTP_PORT.

# Containers inherit the exported variables.
run_nodemanager() {
  local java
  java=$(realpath "$(command -v java)")
  export JAVA_HOME=${java%/bin/java} HADOOP_YARN_HOME=$SOFTWARE HADOOP_CONF_DIR=$PWD/hadoop-conf
  install -D --mode=644 --target-directory="$HADOOP_CONF_DIR" "$USES"/hdfs/* "$CONF"/*
  yarn_server nodemanager.NodeManager
}

yarn_server() {
  CONF=$CONF:$USES/hdfs java_server --add-opens=java.base/java.lang=ALL-UNNAMED -Dlog.level=INFO "org.apache.hadoop.yarn.server.$1"
}

yarn_tool() {
  CONF=$CONF:$USES/hdfs java_tool "$@"
}

resourcemanager_is_serving() {
  case $(ha_state "$NODE_NAME,$NODE_ADDRESS,$NODE_PORT_HTTP") in
    ACTIVE) exit 10 ;;
    STANDBY) exit 0 ;;
    *) exit 1 ;;
  esac
}

listens_on() {
  : 2>/dev/null <>"/dev/tcp/$1/$2"
}

other_resourcemanager_can_lead() {
  local peer
  for peer in $RESOURCEMANAGERS; do
    [[ $peer == "$SUBJECT_NAME",* ]] || ha_state "$peer" || fail "${peer%%,*} is neither active nor standby"
  done
  active_resourcemanager
}

# Takes the subject's capacity away, and waits for its jobs. YARN's exclude file would instead stop all NodeManagers
# of the agent, and a failover would then kill their containers.
vacate() {
  local node jobs seconds_left=$((SINCE + TIMEOUT_SECONDS - EPOCHSECONDS))
  ((seconds_left > 0)) && listens_on "$SUBJECT_ADDRESS" "$SUBJECT_PORT_HTTP" || return 0
  set_capacity 0 0
  node=$(ask_about_subject GET)
  # A job without containers on the node may still need the output of its map tasks.
  jobs=$(ask_subject 'apps?state=RUNNING')
  [[ ! $jobs =~ application_[0-9_]+ ]] || again "${BASH_REMATCH[0]} still uses $SUBJECT_NAME; $seconds_left seconds left"
  [[ $node == *'"numContainers":0,'* ]] || again "a new container still uses $SUBJECT_NAME"
}

# After a cancelled stop, the capacity is still 0.
offer_capacity() {
  local node memory cores
  node=$(ask_about_subject GET)
  [[ $node == *'"state":"RUNNING"'* ]] || again "the active ResourceManager does not list $SUBJECT_NAME as running"
  memory=$(configured_capacity memory-mb)
  cores=$(configured_capacity cpu-vcores)
  set_capacity "$memory" "$cores"
}

configured_capacity() {
  local path="/conf?name=yarn.nodemanager.resource.$1" pattern='<value>([0-9]+)'
  [[ $(http_request GET "$SUBJECT_ADDRESS" "$SUBJECT_PORT_HTTP" "$path") =~ $pattern ]] || again "$SUBJECT_NAME does not report its $1"
  echo "${BASH_REMATCH[1]}"
}

set_capacity() {
  ask_about_subject POST /resource "{\"resource\": {\"memory\": $1, \"vCores\": $2}, \"overCommitTimeout\": -1}"
}

# Calls the active ResourceManager: `ask_about_subject METHOD [PATH BODY]`.
ask_about_subject() {
  local active id
  active=$(active_resourcemanager) || exit
  id=$(subject_id) || exit
  rest "$1" "$active" "cluster/nodes/$id${2:-}" "${3:-}" || again "${active%%,*} does not know the NodeManager $id"
}

# A NodeManager derives its id from a reverse lookup of its address.
subject_id() {
  [[ $(ask_subject info) =~ \"id\":\"([^\"]+) ]] || again "$SUBJECT_NAME does not answer"
  echo "${BASH_REMATCH[1]}"
}

ask_subject() {
  rest GET "$SUBJECT_NAME,$SUBJECT_ADDRESS,$SUBJECT_PORT_HTTP" "node/$1" || again "$SUBJECT_NAME does not answer"
}

active_resourcemanager() {
  local peer
  for peer in $RESOURCEMANAGERS; do
    [[ $(ha_state "$peer") == ACTIVE ]] && echo "$peer" && return
  done
  again "the ResourceManagers have not elected a leader yet"
}

ha_state() {
  [[ $(rest GET "$1" cluster/info) =~ \"haState\":\"(ACTIVE|STANDBY)\" ]] && echo "${BASH_REMATCH[1]}"
}

# `rest METHOD PEER PATH [BODY]`
rest() {
  local address port
  IFS=, read -r _ address port <<<"$2"
  http_request "$1" "$address" "$port" "/ws/v1/$3" "${4:-}" 'Accept: application/json' 2>/dev/null
}
