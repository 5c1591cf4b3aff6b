# Replaces the file of Passwords.java with the input, in one step.
store_passwords() {
  (umask 077 && cat >"$DATA/passwords.incomplete")
  mv "$DATA/passwords.incomplete" "$DATA/passwords"
}

# A starting server could overwrite a change with its older passwords.
await_server() {
  is_listening || again "$NODE_NAME is still starting"
}

# The first round of a change. The node drops no password, because its peers may still log in with any of them.
accept_password() {
  await_server
  cat "$CONF/passwords" "$DATA/passwords" | store_passwords
}

# The second round of a change.
use_password() {
  local passwords=("$NEW_PASSWORD")
  [[ $KEEP_OLD_PASSWORD != true ]] || passwords+=("$OLD_PASSWORD")
  await_server
  printf '%s\n' "${passwords[@]}" | store_passwords
}
