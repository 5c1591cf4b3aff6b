serve() {
  cat "$CONF/index.html" >"$DATA/index.html"
  exec python3 -m http.server --bind "$NODE_ADDRESS" --directory "$DATA" "$NODE_PORT_HTTP"
}

# A task can be repeated after a fault, so it must not append twice.
append() {
  grep -qxFe "$ARG_TEXT" "$DATA/note.txt" || echo "$ARG_TEXT" >>"$DATA/note.txt"
}
