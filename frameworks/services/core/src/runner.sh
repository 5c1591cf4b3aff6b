# Runs a command of a package: `bash runner.sh ROLE COMMAND`. See docs/databases/packages.md.
set -euo pipefail
cd "$MESOS_SANDBOX"
export DATA=$PWD/data CONF=$PWD/conf PACKAGE=$PWD/package USES=$PWD/uses SOFTWARE=$PWD/shared-files
PATH=${PATH_PREFIX:+$PATH_PREFIX:}$PATH
# The agent sends this file to the scheduler when the task ends.
_report=$PWD/.termination-log

fail() {
  echo "$*" >&2
  [[ $_role == check ]] || echo "$*" >"$_report"
  exit 1
}

again() {
  (fail "$@") || exit 75
}

# Bash's own message begins with the long path of the script.
command_not_found_handle() {
  echo "the program $1 was not found; install it, or name its directory in the parameter path" >&2
  return 127
}

require_program() {
  type -P "$1" >/dev/null || fail "$(command_not_found_handle "$1" 2>&1)"
}

# The request passes through a pipe, because arguments would reveal passwords.
tcp_request() {
  printf %s "$3" | timeout 5 bash -c 'exec 3<>"/dev/tcp/$0/$1" && cat >&3 && exec cat <&3' "$1" "$2"
}

http_request() {
  local LC_ALL=C body=${5:-} head response
  printf -v head '%s\r\n' "$1 $4 HTTP/1.0" "Host: $2:$3" 'Content-Type: application/json' \
    "Content-Length: ${#body}" "${@:6}" ''
  response=$(tcp_request "$2" "$3" "$head$body") || return
  printf '%s\n' "${response#*$'\r\n\r\n'}"
  [[ $response == HTTP/1.?\ 2* ]]
}

java_server() {
  require_program java
  # shellcheck disable=SC2086 # The options are separate words.
  exec java -cp "$CONF:$SOFTWARE/*${CLASSPATH:+:$CLASSPATH}" -XX:-UsePerfData -XX:+ExitOnOutOfMemoryError \
    -Dsun.net.inetaddr.ttl=2 -Dsun.net.inetaddr.negative.ttl=0 ${JAVA_OPTIONS:-} "$@"
}

java_tool() {
  (JAVA_OPTIONS='-Xmx96m -XX:+UseSerialGC -XX:TieredStopAtLevel=1' java_server "$@")
}

pem_chain() {
  sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----END CERTIFICATE-----/p' "$CONF/$1"
}

# Servers accept a key that does not fit their certificate, and then fail every handshake.
pem_key() {
  local key certified
  require_program openssl
  key=$(openssl pkey -passin pass: -in "$CONF/$1") || fail "the secret of the parameter $1 has no unencrypted PEM key"
  certified=$(openssl x509 -noout -pubkey -in "$CONF/$1") || fail "the secret of the parameter $1 has no PEM certificate"
  [[ $certified == "$(echo "$key" | openssl pkey -pubout)" ]] ||
    fail "the key in the secret of the parameter $1 does not belong to the first certificate"
  echo "$key"
}

# A bad certificate must not block a drain or a replacement.
pem_gate() {
  [[ $OPERATION != restart || ! -e $CONF/$1 ]] || pem_key "$1" >/dev/null
}

_prepare_software() {
  # The agent mounts nothing for a package without downloads.
  [[ -d $SOFTWARE ]] || mkdir -p "$SOFTWARE"
}

_run() {
  local _file
  for _file in "$USES"/.package/*.sh "$PACKAGE"/*.sh; do
    [[ ! -e $_file ]] || source "$_file"
  done
  # Bash 5.2 prints an internal error if `set -e` ends the shell inside `eval`.
  eval "_main() { $_command"$'\n}'
  _main
}

# Copies its input to its output, and keeps the last line in the file $1.
_keep_last_line() {
  { tee /dev/fd/4 | tail -n 1 >"$1"; } 4>&1
}

_run_hook() {
  set +e
  { (set -e && _run) 2>&1 >&3 3>&- | _keep_last_line .last-error >&2; } 3>&1 | _keep_last_line .last-output
  local status=$?
  # The report is never empty, so the scheduler can tell when it was lost.
  if ((status == 0)); then
    echo "$(<.last-output)" >"$_report"
  elif [[ ! -e $_report ]]; then
    cat .last-output .last-error | tail -n 1 >"$_report"
  fi
  exit "$status"
}

_role=$1 _command=$2
_prepare_software
if [[ $_role == *hook ]]; then _run_hook; else _run; fi
