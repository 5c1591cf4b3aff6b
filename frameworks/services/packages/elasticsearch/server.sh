serve() {
  export ES_PATH_CONF=$DATA/config ES_TMPDIR=$PWD/tmp ALLOW_MMAP=true
  (($(</proc/sys/vm/max_map_count) >= 262144)) || ALLOW_MMAP=false
  find_distribution
  # The minimal distribution cannot create the security index, and would log an exception for each attempt.
  [[ -d $ES_HOME/modules/analysis-common ]] || ES_JAVA_OPTS+=' -Des.queryable_built_in_roles_enabled=false'
  mkdir -p "$ES_TMPDIR" logs
  # Elasticsearch writes to its configuration. Unlike the sandbox, the volume is private and keeps the keystore.
  rm -f "$ES_PATH_CONF"/{certificate,http.key,http.crt}
  install -D -m 600 -t "$ES_PATH_CONF" "$CONF"/*
  create_certificate
  if [[ -e $CONF/certificate ]]; then
    (umask 077 && pem_key certificate >"$ES_PATH_CONF/http.key")
    pem_chain certificate >"$ES_PATH_CONF/http.crt"
  fi
  create_users
  exec "$ES_HOME/bin/elasticsearch"
}

# Prefers a download to the image's installation, and the distribution's Java to that of the machine.
find_distribution() {
  local java
  ES_HOME=$(compgen -G "$SOFTWARE/elasticsearch-*/") || ES_HOME=/usr/share/elasticsearch
  if [[ ! -d $ES_HOME/jdk ]]; then
    java=$(realpath "$(command -v java)") || fail "java is not installed, or not in the parameter path"
    export ES_JAVA_HOME=${java%/bin/java}
  fi
}

# All nodes derive the same P-256 key (RFC 5915), so each node trusts the self-signed certificates of its peers.
create_certificate() {
  {
    printf '\x30\x31\x02\x01\x01\x04\x20'
    printf %s "$TRANSPORT_SECRET" | openssl dgst -sha256 -binary
    printf '\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07'
  } | openssl ec -inform DER -out "$ES_PATH_CONF/transport.key"
  openssl req -x509 -key "$ES_PATH_CONF/transport.key" -subj /CN=node -days 36500 -out "$ES_PATH_CONF/transport.crt"
}
