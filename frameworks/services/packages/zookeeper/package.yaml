name: zookeeper
version: 3.9.6
description: Apache ZooKeeper, a coordination service
insecure: true

parameters:
  servers: {type: integer, default: 3, choices: [1, 3, 5, 7], fixed: true, description: Number of servers}
  cpus: {type: number, default: 1, min: 0.01, description: CPUs of each server}
  heap: {type: integer, default: 1024, min: 32, description: Java heap in MiB}
  disk: {type: integer, default: 10240, min: 256, description: Size of each volume in MiB}
  java_options: {default: "", description: Further options for Java}

profiles:
  dev: {servers: 1, cpus: 0.05, heap: 32, disk: 256, java_options: "-XX:+UseSerialGC -XX:TieredStopAtLevel=1"}

nodes:
  server:
    count: servers
    first_index: 1
    # No server is ready without a majority.
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.heap * 5 // 4 + 160 }}"
      volume: "{{ parameters.disk }}"
      hook_mem: 32
    ports: {client: auto, quorum: auto, election: auto}
    env:
      JAVA_OPTIONS: "-Xmx{{ parameters.heap }}m {{ parameters.java_options }}"
      SERVERS: "{% for server in nodes.server %}{{ server.name }},{{ server.address }},{{ server.ports.client }} {% endfor %}"
    files: {zoo.cfg: zoo.cfg.j2}
    run: java_server org.apache.zookeeper.server.quorum.QuorumPeerMain "$CONF/zoo.cfg"
    ready: is_serving
    leader: leader
    hooks:
      init: echo "$NODE_INDEX" >"$DATA/myid"
      gate: peers_are_synced

endpoints:
  connect: "{% for server in nodes.server %}{{ server.host }}:{{ server.ports.client }}{{ '' if loop.last else ',' }}{% endfor %}"
  addresses: "{% for server in nodes.server %}{{ server.address }}:{{ server.ports.client }}{{ '' if loop.last else ',' }}{% endfor %}"
