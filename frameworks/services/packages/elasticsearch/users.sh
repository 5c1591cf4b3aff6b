# A user in a file can log in even while the security index is unavailable. The user mezzo runs the checks and hooks.
create_users() {
  touch "$DATA"/config/{users,users_roles,roles.yml}
  grep -qx superuser:admin,mezzo "$DATA/config/users_roles" || echo superuser:admin,mezzo >>"$DATA/config/users_roles"
  store_user admin "$PASSWORD"
  store_user mezzo "$HOOK_PASSWORD"
}

# Gives the user $1 the password $2. Elasticsearch's own tool would need the time and the memory of a JVM.
store_user() {
  local file=$DATA/config/users rounds=10000 salt key
  salt=$(openssl rand -hex 8)
  key=$(SECRET=$2 openssl enc -aes-256-ecb -P -pbkdf2 -md sha512 -iter "$rounds" -S "$salt" -pass env:SECRET | sed -n 's/^key=//p')
  (umask 077 && sed "/^$1:/d" "$file" >"$file.incomplete")
  echo "$1:{PBKDF2}$rounds\$$(hex_to_base64 "$salt")\$$(hex_to_base64 "$key")" >>"$file.incomplete"
  mv "$file.incomplete" "$file"
}

hex_to_base64() {
  printf %b "$(sed 's/../\\x&/g' <<<"$1")" | base64 -w0
}

# A starting server could overwrite a change with its older password.
await_server() {
  api GET _security/_authenticate >/dev/null
}

# Elasticsearch reads the file again within five seconds.
set_password() {
  await_server
  store_user admin "$NEW_PASSWORD"
  until request "admin:$NEW_PASSWORD" GET "$(own_url)/_security/_authenticate" &>/dev/null; do
    ((SECONDS < 30)) || again "$NODE_NAME does not accept the new password yet"
    sleep 0.5
  done
}
