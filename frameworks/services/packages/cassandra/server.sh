JAVA_FLAGS=("@$PACKAGE/modules.options" "-Dlogback.configurationFile=$PACKAGE/logback.xml" "-Duser.home=$PWD")

# JMX listens only on loopback, but other tasks share that interface.
run_server() {
  local jmx=-Dcom.sun.management.jmxremote
  finish_transactions
  java_server "${JAVA_FLAGS[@]}" "-javaagent:$(echo "$SOFTWARE"/jamm-*.jar)" -Dlog.level=INFO "-Djava.io.tmpdir=$PWD" \
    -Dcassandra-foreground=yes "-Dcassandra.storagedir=$DATA" -Dcassandra.superuser_setup_delay_ms=1000 \
    "-Dcassandra.jmx.local.port=$NODE_PORT_JMX" "$jmx.rmi.port=$NODE_PORT_JMX" "$jmx.authenticate=true" \
    "$jmx.password.file=$CONF/jmx.password" "$jmx.access.file=$PACKAGE/jmx.access" \
    org.apache.cassandra.service.CassandraDaemon
}

# After a crash, Cassandra deletes the output of unfinished compactions and flushes, and the input of finished
# compactions. Its logs list these files by absolute paths, which are outdated if the volume's path has changed.
finish_transactions() {
  local log obsolete prefix
  find "$DATA/" -name '*_txn_*.log' | while read -r log; do
    if grep -q '^COMMIT:' "$log"; then obsolete=REMOVE; else obsolete=ADD; fi
    sed -nE "s/^$obsolete:\[(.+-),[0-9]+,[0-9]+\].*/\1/p" "$log" | while read -r prefix; do
      [[ $prefix == "$DATA"/* ]] || rm -f "${log%/*}/${prefix##*/}"*
    done
  done
}

nodetool() {
  java_tool "${JAVA_FLAGS[@]}" org.apache.cassandra.tools.NodeTool \
    --port "$NODE_PORT_JMX" --username mezzo --password-file "$CONF/jmx.password" --print-port "$@"
}

# A node opens this port after it has joined the ring. `nodetool statusbinary` says the same, but needs a JVM.
accepts_clients() {
  : 2>/dev/null <>"/dev/tcp/$NODE_ADDRESS/$NODE_PORT_CQL"
}
