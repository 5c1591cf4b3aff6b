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

format_volume() {
  local founder index endpoint volume voters='' quorum=--no-initial-controllers
  for founder in ${FOUNDERS:-}; do
    IFS=, read -r index endpoint volume <<<"$founder"
    voters+=,$(controller_id "$index")@$endpoint:$(kafka_uuid "$volume")
  done
  [[ ! $voters ]] || quorum=--initial-controllers=${voters#,}
  rm -rf "$DATA/log"
  kafka_tool kafka.tools.StorageTool format --config "$CONF/server.properties" \
    --cluster-id "$(kafka_uuid "$SERVICE_ID")" "$quorum"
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

# Rounds up. Kafka can delete a segment while `du` runs.
volume_percent() {
  local used size=$VOLUME_MB
  read -r used _ < <(du -sm "$DATA/log")
  echo $(((used * 100 + size - 1) / size))
}

rebalance() {
  admin rebalance "${ARG_TOPICS:-}" "${ARG_BROKERS:-$BROKER_IDS}" "${ARG_REPLICAS:-0}"
}

# Log4j's simple logger starts much faster than the full logger, and prints only errors.
kafka_tool() {
  java_tool -Dlog4j2.loggerContextFactory=org.apache.logging.log4j.simple.SimpleLoggerContextFactory "$@"
}

# Runs a command of Main.java. The volume keeps the compiled classes.
admin() {
  local classes
  classes=$DATA/classes-$(cat "$PACKAGE"/*.java | cksum | tr ' ' -)
  if [[ ! -d $classes ]]; then
    rm -rf "$DATA"/classes-*
    java_tool com.sun.tools.javac.Main -proc:none -cp "$(echo "$SOFTWARE"/kafka-clients-*.jar)" \
      -d "$classes.incomplete" "$PACKAGE"/*.java
    mv "$classes.incomplete" "$classes"
  fi
  CLASSPATH=$classes kafka_tool Main "$@"
}
