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
  local active id nothing='{"resource": {"memory": 0, "vCores": 0}, "overCommitTimeout": -1}'
  listens_on "$SUBJECT_ADDRESS" "$SUBJECT_PORT_HTTP" || return 0
  active=$(active_resourcemanager)
  id=$(subject_id)
  rest POST "$active" "cluster/nodes/$id/resource" "$nothing" || again "could not set the capacity of $id to 0"
  until is_vacant "$active" "$id" || ((SECONDS > TIMEOUT_SECONDS)); do sleep 2; done
}

# A job without containers on the node may still need the output of its map tasks.
is_vacant() {
  local node jobs
  node=$(rest GET "$1" "cluster/nodes/$2") || again "${1%%,*} does not report on $2"
  jobs=$(ask_subject 'apps?state=RUNNING') || again "$SUBJECT_NAME does not answer"
  [[ $node == *'"numContainers":0,'* && $jobs != *application_* ]]
}

await_registration() {
  local active id
  active=$(active_resourcemanager)
  id=$(subject_id)
  [[ $(rest GET "$active" "cluster/nodes/$id") == *'"state":"RUNNING"'* ]] || again "${active%%,*} does not list $id as running"
}

# A NodeManager derives its id from a reverse lookup of its address.
subject_id() {
  [[ $(ask_subject info) =~ \"id\":\"([^\"]+) ]] || again "$SUBJECT_NAME does not answer"
  echo "${BASH_REMATCH[1]}"
}

ask_subject() {
  rest GET "$SUBJECT_NAME,$SUBJECT_ADDRESS,$SUBJECT_PORT_HTTP" "node/$1"
}

active_resourcemanager() {
  local peer
  for peer in $RESOURCEMANAGERS; do
    [[ $(ha_state "$peer") == ACTIVE ]] && echo "$peer" && return
  done
  again "no ResourceManager is active"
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
