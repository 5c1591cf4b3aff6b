name: hdfs
version: 3.5.0
description: Apache Hadoop's distributed file system, with automatic failover
insecure: true

parameters:
  zookeeper: {type: service, package: zookeeper, endpoints: [connect], fixed: true, description: Service that elects the active NameNode}
  journalnodes: {type: integer, default: 3, choices: [1, 3, 5], fixed: true, description: Number of JournalNodes}
  datanodes: {type: integer, default: 3, min: 1, description: Number of DataNodes}
  replication: {type: integer, default: 3, min: 1, description: Number of copies of a new file}
  block_size: {type: integer, default: 128, min: 1, description: Block size of a new file in MiB}
  cpus: {type: number, default: 1, min: 0.01, description: CPUs of each node}
  journalnode_heap: {type: integer, default: 512, min: 64, description: Java heap of a JournalNode in MiB}
  namenode_heap: {type: integer, default: 4096, min: 128, description: Java heap of a NameNode in MiB}
  datanode_heap: {type: integer, default: 1024, min: 64, description: Java heap of a DataNode in MiB}
  disk: {type: integer, default: 51200, min: 512, description: Size of a DataNode's volume in MiB}
  metadata_disk: {type: integer, default: 10240, min: 256, description: Size of the other volumes in MiB}
  short_timeouts: {type: boolean, default: false, description: Give up dead DataNodes and writers after about a minute}
  settings: {default: "", description: "Further properties of the servers, as NAME=VALUE;NAME=VALUE"}
  java_options: {default: "", description: Further options for Java}

rules:
  - require: parameters.datanodes >= parameters.replication
    message: datanodes must not be less than replication
  - require: parameters.settings | split(';') | select | map('split', '=') | map('list') | map('length') | select('lt', 2) | list == []
    message: settings must have the form NAME=VALUE;NAME=VALUE

profiles:
  dev:
    block_size: 16
    cpus: 0.05
    journalnode_heap: 64
    namenode_heap: 128
    datanode_heap: 64
    disk: 1024
    metadata_disk: 256
    short_timeouts: true
    java_options: -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote

env:
  JAVA_OPTIONS: "{{ parameters.java_options }}"
  HEAP: "{{ parameters[node.type ~ '_heap'] }}"
  PEER_HOSTS: "{{ (nodes.journalnode + nodes.namenode) | map(attribute='host') | join(' ') }}"
  JOURNALNODES: "{% for peer in nodes.journalnode %}{{ peer.name }},{{ peer.address }},{{ peer.ports.http }} {% endfor %}"
  NAMENODES: "{% for peer in nodes.namenode %}{{ peer.name }},{{ peer.address }},{{ peer.ports.http }} {% endfor %}"

files:
  core-site.xml: core-site.xml.j2
  hdfs-site.xml: server-site.xml.j2
  log4j.properties: log4j.properties.j2

nodes:
  journalnode:
    count: journalnodes
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.journalnode_heap * 5 // 4 + 192 }}"
      volume: "{{ parameters.metadata_disk }}"
    ports: {rpc: auto, http: auto}
    run: hdfs_server qjournal.server.JournalNode
    ready: listens_on "$NODE_PORT_RPC"
    hooks:
      gate: other_journals_take_writes
      after_start:
        # The NameNodes of a new or stopped service start after the JournalNodes.
        - {run: rejoin_quorum, when: "operation == 'replace' or nodes.namenode | selectattr('leader') | list"}
        - {run: await_old_segments, when: operation == 'replace'}

  namenode:
    count: 2
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.namenode_heap * 5 // 4 + 256 }}"
      volume: "{{ parameters.metadata_disk }}"
    ports: {rpc: auto, http: auto, zkfc: auto}
    env:
      LEAVING_DATANODES: >-
        {% for peer in nodes.datanode if peer.operation in ['restart', 'stop', 'replace', 'remove'] %}
        {{ peer.name }},{{ peer.address }},{{ peer.ports.data }},{{ peer.operation }}
        {% endfor %}
    run: run_namenode
    sidecars:
      zkfc: {run: HEAP=64 hdfs_server tools.DFSZKFailoverController, mem: 192}
    ready: namenode_is_serving
    leader: active
    hooks:
      init: [{run: initialize_namenode, timeout: 1hrs}]
      # The agents of both NameNodes may be draining.
      gate: [{any: journalnode, run: other_namenode_can_lead}]
      before_stop: [{any: journalnode, run: hand_over}]
      after_start: [{run: await_block_reports, when: operation == 'replace'}]

  datanode:
    count: datanodes
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.datanode_heap * 5 // 4 + 256 }}"
      volume: "{{ parameters.disk }}"
    ports: {data: auto, rpc: auto, http: auto, servlets: auto}
    env:
      REPLICATION: "{{ parameters.replication }}"
      DATANODES: "{% for peer in nodes.datanode %}{{ peer.name }},{{ peer.address }},{{ peer.ports.http }} {% endfor %}"
    run: run_datanode
    ready: listens_on "$NODE_PORT_RPC" && is_registered "$NODE_NAME,$NODE_ADDRESS,$NODE_PORT_HTTP"
    hooks:
      # A volume keeps its size when the parameter changes.
      init: [{run: 'echo "$MIB" >"$DATA/volume-mib"', env: {MIB: "{{ parameters.disk }}"}}]
      gate: datanode_can_be_spared
      # A drain cannot rely on the hosts files, because the active NameNode's agent may be draining too.
      before_stop:
        - {each: namenode, where: node.running, run: refresh_hosts, when: operation != 'drain'}
        - {run: await_admin_state 'In Maintenance', when: operation != 'drain'}
      forget: await_copies_dropped
      after_start:
        - {each: namenode, where: node.running, run: refresh_hosts "$SUBJECT_NAME", when: operation != 'deploy'}
        - {run: await_new_copies, when: operation == 'replace'}
      decommission:
        - {each: namenode, where: node.running, run: refresh_hosts}
        - {any: datanode, run: await_admin_state Decommissioned}
      removed: await_admin_state Decommissioned

plans:
  balance:
    description: Move blocks from full DataNodes to empty DataNodes
    after: [add]
    parameters:
      threshold: {type: number, default: 10, min: 1, max: 100, description: Tolerated difference from the average usage in percent}
    phases:
      - {any: namenode, run: balance, timeout: 7days}

endpoints:
  url: "hdfs://{{ service.name }}"
  http: "{% for peer in nodes.namenode %}http://{{ peer.address }}:{{ peer.ports.http }}{{ '' if loop.last else ',' }}{% endfor %}"

client_files:
  core-site.xml: core-site.xml.j2
  hdfs-site.xml: client-site.xml.j2
  external-hdfs-site.xml: external-site.xml.j2
  log4j.properties: log4j.properties.j2
