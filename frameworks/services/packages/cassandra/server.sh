JAVA_FLAGS=(
  "@$PACKAGE/modules.options" "-Dlogback.configurationFile=$PACKAGE/logback.xml" "-Duser.home=$PWD"
  # Otherwise Netty probes for IPv6 by binding a port that is not allocated.
  -Djava.net.preferIPv4Stack=true
)
# Exists if the running server has AdminMBean.
ADMIN_MARKER=$PWD/pod/admin

# JMX listens only on loopback, but other tasks share that interface.
run_server() {
  local jmx=-Dcom.sun.management.jmxremote
  touch "$ADMIN_MARKER"
  if [[ $CREATES == datacenter ]] && grep -q 'seeds: ""' "$CONF/cassandra.yaml"; then
    fail 'cluster_name names a ring to join; set join_seeds, or delete the service with --data and create it without cluster_name'
  fi
  create_certificate
  convert_client_certificate
  finish_transactions
  compile_classes
  CLASSPATH=$DATA/classes java_server "${JAVA_FLAGS[@]}" "-javaagent:$(echo "$SOFTWARE"/jamm-*.jar)" -Dlog.level=INFO "-Djava.io.tmpdir=$PWD" \
    -Dcassandra-foreground=yes "-Dcassandra.storagedir=$DATA" \
    "-Dcassandra.jmx.local.port=$NODE_PORT_JMX" "$jmx.rmi.port=$NODE_PORT_JMX" "$jmx.authenticate=true" \
    "$jmx.password.file=$CONF/jmx.password" "$jmx.access.file=$PACKAGE/jmx.access" Server "$CREATES"
}

# A restart after a crash reuses the classes.
compile_classes() {
  local marker
  marker=$DATA/classes/$({ cat "$PACKAGE"/*.java && ls "$SOFTWARE/"; } | cksum | tr ' ' -)
  [[ ! -e $marker ]] || return 0
  rm -rf "$DATA/classes"
  java_tool com.sun.tools.javac.Main -proc:none -d "$DATA/classes" "$PACKAGE"/*.java
  sync "$DATA"/classes/*
  touch "$marker"
}

# All nodes derive the same P-256 key (RFC 5915), so each node trusts the self-signed certificates of its peers.
create_certificate() {
  {
    printf '\x30\x31\x02\x01\x01\x04\x20'
    printf %s "$GOSSIP_SECRET" | openssl dgst -sha256 -binary
    printf '\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07'
  } | openssl pkey -inform DER -out "$DATA/gossip.pem"
  openssl req -x509 -key "$DATA/gossip.pem" -subj /CN=node -days 36500 -out "$DATA/gossip.crt"
  cat "$DATA/gossip.crt" >>"$DATA/gossip.pem"
}

convert_client_certificate() {
  rm -f "$DATA/client.pem"
  [[ -e $CONF/certificate ]] || return 0
  pem_key certificate >"$DATA/client.pem"
  pem_chain certificate >>"$DATA/client.pem"
}

# After a crash, Cassandra deletes the output of unfinished compactions and flushes, and the input of finished
# compactions. Its logs list these files by absolute paths, which are outdated if the volume's path has changed.
finish_transactions() {
  local log obsolete prefix
  mkdir -p "$DATA/data"
  find "$DATA/data" -name '*_txn_*.log' | while read -r log; do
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

# `admin OPERATION [ARGUMENT...]` calls AdminMBean. The arguments pass through a pipe, because they can be passwords.
admin() {
  [[ -e $ADMIN_MARKER ]] || fail "$NODE_NAME runs an older package; finish the update of the package, or roll it back"
  if (($# > 1)); then printf '%s\0' "${@:2}"; fi | CLASSPATH=$DATA/classes java_tool "${JAVA_FLAGS[@]}" Call "$1"
}

# A node opens this port after it has joined the ring. `nodetool statusbinary` says the same, but needs a JVM.
accepts_clients() {
  : 2>/dev/null <>"/dev/tcp/$NODE_ADDRESS/$NODE_PORT_CQL"
}
