# Has parameters for its sizes, and a setting that the server can reject.
name: growing
parameters:
  servers: {type: integer, default: 2}
  threads: {default: "1"}
  mem: {type: integer, default: 64}
  disk: {type: integer, default: 8}
nodes:
  web:
    count: servers
    resources: {cpus: 0.1, mem: "{{ parameters.mem }}", volume: "{{ parameters.disk }}", hook_mem: 64}
    ports: {http: auto}
    env: {THREADS: "{{ parameters.threads }}"}
    run: |
      [[ $THREADS == [0-9] ]] || { echo "error: $THREADS is not a number" >&2; exit 1; }
      rm -f "$DATA/filler"
      exec python3 -m http.server --bind "$NODE_ADDRESS" --directory "$DATA" "$NODE_PORT_HTTP"
    ready: http_request GET "$NODE_ADDRESS" "$NODE_PORT_HTTP" / &>/dev/null
    hooks:
      init: echo "$NODE_NAME" >"$DATA/note"
      gate: "true"
plans:
  fill:
    parameters: {seconds: {type: integer, default: 600}}
    phases: [{any: web, run: 'head -c 16M /dev/zero >"$DATA/filler"; sleep "$ARG_SECONDS"'}]
