name: notes
version: "1.0"
description: Web servers that keep a note each

parameters:
  servers: {type: integer, default: 2, min: 1, description: Number of servers}
  title: {default: Notes, description: Heading of the start page}

nodes:
  web:
    count: servers
    resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}
    ports: {http: auto}
    files: {index.html: index.html.j2}
    run: serve
    ready: http_request GET "$NODE_ADDRESS" "$NODE_PORT_HTTP" / &>/dev/null
    hooks:
      init: touch "$DATA/note.txt"

plans:
  write:
    description: Append a line to the note of each server
    parameters: {text: {}}
    phases:
      - {each: web, run: append}

endpoints:
  urls: "{% for web in nodes.web %}http://{{ web.address }}:{{ web.ports.http }} {% endfor %}"
