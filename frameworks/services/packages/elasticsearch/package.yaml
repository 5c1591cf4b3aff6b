name: elasticsearch
version: 8.19.21
description: Elasticsearch, a search engine
software: "{{ 'maven.lock' if parameters.runtime == 'host' else 'software.lock' }}"

parameters:
  nodes: {type: integer, default: 3, min: 1, description: "Number of nodes, which all hold data and can be the master"}
  password: {type: password, plan: set-password, description: Password of the superuser admin}
  certificate: {type: secret, default: "", description: "Secret with a PEM certificate chain and key; clients must then use HTTPS"}
  hook_password: {type: password, description: Password of the checks and hooks}
  transport_secret: {type: password, description: Source of the key for TLS between the nodes}
  port: {default: auto, description: HTTP port}
  cpus: {type: number, default: 2, min: 0.01, description: CPUs of each node}
  heap: {type: integer, default: 2048, min: 128, description: "Java heap in MiB; a node gets as much again for cached files"}
  disk: {type: integer, default: 51200, min: 256, description: Size of each volume in MiB}
  settings: {default: "", description: "Further settings, as NAME=VALUE separated by semicolons"}
  java_options: {default: -XX:+UseG1GC, description: Further options for Java}

rules:
  - {require: parameters.password | length >= 6, message: the password must have at least 6 characters}
  - require: 1 not in parameters.settings | split(";") | map("trim") | select | map("split", "=") | map("list") | map("length")
    message: each setting must have the form NAME=VALUE

profiles:
  dev:
    nodes: 1
    cpus: 0.1
    heap: 256
    disk: 512
    # The watermarks refer to the machine's whole disk.
    settings: cluster.routing.allocation.disk.threshold_enabled=false
    # Except on loopback, Elasticsearch refuses to start with the serial collector.
    java_options: -XX:+UseG1GC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -XX:-AlwaysPreTouch

nodes:
  node:
    count: nodes
    # No node is ready without a majority.
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.heap * 2 + 512 }}"
      volume: "{{ parameters.disk }}"
      hook_mem: 64
    ports: {http: "{{ parameters.port }}", transport: auto}
    env:
      ES_JAVA_OPTS: "-Xms{{ parameters.heap }}m -Xmx{{ parameters.heap }}m {{ parameters.java_options }}"
      CLI_JAVA_OPTS: -XX:TieredStopAtLevel=1 -XX:-UsePerfData
      PASSWORD: "{{ passwords.password[0] }}"
      HOOK_PASSWORD: "{{ parameters.hook_password }}"
      TRANSPORT_SECRET: "{{ parameters.transport_secret }}"
    files: {elasticsearch.yml: elasticsearch.yml.j2, jvm.options: jvm.options, log4j2.properties: log4j2.properties}
    run: serve
    ready: knows_master
    hooks:
      gate:
        - run: pem_gate certificate; gate
          env:
            PEERS: "{% for peer in nodes.node if peer.name != subject.name and peer.mode == 'restart' %}{{ peer.name }},{{ peer.address }}:{{ peer.ports.http }} {% endfor %}"
      # During a longer stop, the other nodes should restore the missing copies.
      before_stop:
        - {run: set_allocation enable primaries, when: operation == "restart"}
      after_start:
        - {run: rejoin, when: 'operation not in ["deploy", "add"]'}
      decommission:
        - {run: decommission, any: node}
      removed: confirm_removal

plans:
  set-password:
    description: Change the password of admin
    phases:
      # Clients cannot use all nodes during the change, so it begins only when it can finish. An undo does not wait.
      - {each: node, run: await_server, when: "passwords.password[0] != parameters.password"}
      - {each: node, run: set_password}

endpoints:
  urls: "{% for peer in nodes.node %}{{ 'https' if parameters.certificate else 'http' }}://{{ peer.host }}:{{ peer.ports.http }}{{ '' if loop.last else ',' }}{% endfor %}"
  addresses: "{% for peer in nodes.node %}{{ 'https' if parameters.certificate else 'http' }}://{{ peer.address }}:{{ peer.ports.http }}{{ '' if loop.last else ',' }}{% endfor %}"
  user: admin
  password: "{{ parameters.password }}"
