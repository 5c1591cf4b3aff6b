# Controllers and brokers share one range of ids. A broker's id is its index, which stays below a million.
controller_id() {
  echo $((1000000 + $1))
}

# Derives one of Kafka's ids from a UUID: 22 digits of Base64, whose last four bits are zero.
kafka_uuid() {
  local digits=${1//-/}
  echo "${digits:0:21}A"
}

directory_id() {
  sed -n 's/^directory.id=//p' "$DATA/log/meta.properties"
}

format_controller() {
  local founder index endpoint volume voters='' quorum=--no-initial-controllers
  for founder in ${FOUNDERS:-}; do
    IFS=, read -r index endpoint volume <<<"$founder"
    voters+=,$(controller_id "$index")@$endpoint:$(kafka_uuid "$volume")
  done
  [[ ! $voters ]] || quorum=--initial-controllers=${voters#,}
  rm -rf "$DATA/log"
  compile plugin "$PACKAGE/Passwords.java"
  kafka_tool kafka.tools.StorageTool format --config "$CONF/server.properties" \
    --cluster-id "$(kafka_uuid "$SERVICE_ID")" "$quorum"
}

# A broker needs only this file of StorageTool, which would take a third of the time of the broker's start.
format_broker() {
  rm -rf "$DATA/log"
  mkdir "$DATA/log"
  printf '%s\n' version=1 "cluster.id=$(kafka_uuid "$SERVICE_ID")" "node.id=$NODE_INDEX" \
    "directory.id=$(kafka_uuid "$NODE_ID")" >"$DATA/log/meta.properties"
  sync "$DATA/log/meta.properties" "$DATA/log" "$DATA"
}

# Kafka 4.3 fails at every start if it has stored the quorum's leader, but no metadata with the leader's address.
# A node without metadata is not a voter, so it loses nothing.
forget_unknown_leader() {
  local directory=$DATA/log/__cluster_metadata-0 file
  for file in "$directory"/*.{log,checkpoint}; do
    [[ ! -s $file ]] || return 0
  done
  rm -f "$directory/quorum-state"
}

# The compression libraries unpack their native code into the temporary directory.
serve() {
  forget_unknown_leader
  store_passwords <"$CONF/passwords"
  rm -f "$DATA/keystore.pem"
  if [[ -e $CONF/certificate ]]; then
    (umask 077 && { pem_key certificate && pem_chain certificate; } >"$DATA/keystore.pem")
  fi
  compile plugin "$PACKAGE/Passwords.java"
  java_server "-Djava.io.tmpdir=$PWD" kafka.Kafka "$CONF/server.properties"
}

# A broker opens its port only after it has recovered its logs and the controllers have admitted it.
is_listening() {
  : 2>/dev/null <>"/dev/tcp/$NODE_ADDRESS/$NODE_PORT_KAFKA"
}

knows_leader() {
  is_listening
  [[ $(<"$DATA/log/__cluster_metadata-0/quorum-state") =~ \"leaderId\":([0-9]+) ]]
  [[ ${BASH_REMATCH[1]} != "$(controller_id "$NODE_INDEX")" ]] || exit 10
}

rebalance() {
  admin rebalance "${ARG_TOPICS:-}" "${ARG_BROKERS:-$BROKER_IDS}" "${ARG_REPLICAS:-0}"
}

# Log4j's simple logger starts much faster than the full logger, and prints only errors.
kafka_tool() {
  java_tool -Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory "$@"
}

# Compiles the Java files $2… and sets $CLASSPATH. The volume keeps the classes under the name $1.
compile() {
  local classes
  classes=$DATA/$1-$(cat "${@:2}" | cksum | tr ' ' -)
  if [[ ! -d $classes ]]; then
    rm -rf "$DATA/$1"-*
    java_tool com.sun.tools.javac.Main -proc:none --release 17 -cp "$(echo "$SOFTWARE"/kafka-clients-*.jar)" \
      -d "$classes.incomplete" "${@:2}" || return
    sync "$classes.incomplete"/*
    mv "$classes.incomplete" "$classes"
  fi
  CLASSPATH=$classes
}

# Runs a command of Main.java. Connects like a peer, so that an expired certificate blocks no gate.
admin() {
  local port=$NODE_PORT_KAFKA
  if [[ ${NODE_PORT_PEER:-} && -e $DATA/keystore.pem ]]; then
    port=$NODE_PORT_PEER
  fi
  compile classes "$PACKAGE"/*.java
  BROKER=$NODE_ADDRESS:$port kafka_tool Main "$@"
}
