# Keys and certificates. Each task has its own /dev/shm, which the API does not show.

PEER_TLS=/dev/shm/peer-tls
CLIENT_TLS=/dev/shm/client-tls

# Certifies PATH.key in PATH.pem: `create_certificate PATH SUBJECT SIGNER_ARGUMENT… <EXTENSIONS`.
# The certificate is valid whatever the clocks of the machines show.
create_certificate() {
  openssl x509 -new -force_pubkey "$1.key" -out "$1.pem" -subj "$2" -extfile /dev/stdin \
    -not_before 20000101000000Z -not_after 99991231235959Z "${@:3}"
}

# Creates PATH.key and PATH.pem for this node: `create_key_pair PATH SIGNER_ARGUMENT…`.
create_key_pair() {
  openssl genpkey -quiet -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$1.key"
  create_certificate "$1" /O=node "${@:2}" <<<"subjectAltName=IP:$NODE_ADDRESS,DNS:$NODE_HOST"
}

# Creates the certificate that etcd and Patroni's API present and require. All tasks derive the same
# P-256 key (RFC 5915) for the authority, so no certificate has to be distributed.
create_node_certificate() {
  local draft
  [[ ! -e $PEER_TLS ]] || return 0
  draft=$(mktemp --directory "$PEER_TLS.XXXXXX")

  {
    printf '\x30\x31\x02\x01\x01\x04\x20'
    printf %s "$PEER_PASSWORD" | openssl dgst -sha256 -binary
    printf '\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07'
  } | openssl pkey -inform DER -out "$draft/authority.key"
  printf '%s\n' basicConstraints=critical,CA:TRUE keyUsage=critical,keyCertSign |
    create_certificate "$draft/authority" /CN=authority -key "$draft/authority.key"
  create_key_pair "$draft/node" -CA "$draft/authority.pem" -CAkey "$draft/authority.key"

  # A server and its first check can both get here. The first rename wins.
  mv --no-target-directory "$draft" "$PEER_TLS" 2>/dev/null || rm -r "$draft"
}

# Provides the certificate that PostgreSQL presents to its clients.
create_server_certificate() {
  install -d -m 700 "$CLIENT_TLS"
  if [[ -e $CONF/certificate ]]; then
    (umask 077 && pem_key certificate >"$CLIENT_TLS/server.key")
    pem_chain certificate >"$CLIENT_TLS/server.pem"
  else
    create_key_pair "$CLIENT_TLS/server" -key "$CLIENT_TLS/server.key"
  fi
}

# Calls etcd or Patroni: `https ADDRESS:PORT/PATH [CURL_ARGUMENT…]`. Only the status 2xx succeeds.
https() {
  create_node_certificate
  curl --silent --show-error --fail-with-body --noproxy '*' --max-time 5 --cacert "$PEER_TLS/authority.pem" \
    --cert "$PEER_TLS/node.pem" --key "$PEER_TLS/node.key" "${@:2}" "https://$1"
}
