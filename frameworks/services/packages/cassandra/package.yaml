name: cassandra
version: 5.0.9
description: Apache Cassandra, with several data centers and scheduled repairs

parameters:
  nodes: {type: integer, default: 3, min: 1, description: Number of nodes}
  cpus: {type: number, default: 2, min: 0.01, description: CPUs of each node}
  heap: {type: integer, default: 4096, min: 256, description: Java heap in MiB}
  disk: {type: integer, default: 51200, min: 1024, description: Size of each volume in MiB}
  cql_port: {default: same, description: "Port for clients: a number, `same` for one free port, or `auto` for any free ports"}
  gossip_port: {default: same, fixed: true, description: "Port for peers: a number, `same` or `auto`"}
  datacenter: {default: datacenter1, fixed: true, description: Name of the data center}
  seeds: {type: integer, default: 3, min: 1, description: Number of seed nodes}
  tokens: {type: integer, default: 32, min: 1, max: 256, fixed: true, description: Number of random tokens of each node}
  password: {type: password, plan: set-password, description: Password of this data center's superuser}
  certificate: {type: secret, default: "", description: "Secret with a PEM chain and key. If set, clients must use TLS"}
  jmx_password: {type: password, description: Password for nodetool}
  gossip_secret: {type: password, description: Source of the key for TLS between the nodes}
  publish_secret: {type: boolean, default: false, description: "List gossip_secret in the endpoints, for a join from another cluster"}
  join:
    type: service
    package: cassandra
    endpoints: [join_seeds, datacenter]
    inherit: [cluster_name, gossip_secret]
    default: ""
    description: Service whose ring this service joins as another data center
  join_seeds: {default: "", description: "Nodes of a ring in another cluster to join, as ADDRESS:PORT,ADDRESS:PORT"}
  cluster_name: {default: "", fixed: true, description: Name of the ring at join_seeds}
  keyspaces: {default: "*", description: "Keyspaces to copy from other data centers: NAME,NAME, or * for all"}
  repair_schedule: {default: "0 2 * * SUN", description: "Cron expression for repairs in UTC, or empty"}
  cleanup_schedule: {default: "", description: "Cron expression for further cleanups in UTC, or empty"}
  settings: {default: "", description: "Further entries of cassandra.yaml, as NAME=VALUE;NAME=VALUE"}
  java_options: {default: "", description: Further options for Java}

rules:
  - require: parameters.settings | split(';') | select | map('split', '=') | map('list') | map('length') | select('lt', 2) | list == []
    message: settings must have the form NAME=VALUE;NAME=VALUE
  - require: not (parameters.join and parameters.join_seeds)
    message: set either join or join_seeds
  - require: not parameters.join or uses.join.datacenter != parameters.datacenter
    message: datacenter must differ from the data center of the joined service
  - require: parameters.cluster_name or not parameters.join_seeds
    message: join_seeds needs the ring's cluster_name and gossip_secret, which only `create` can set

profiles:
  dev:
    nodes: 1
    cpus: 0.05
    heap: 256
    disk: 1024
    cql_port: auto
    gossip_port: auto
    tokens: 4
    java_options: >-
      -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote
      -Dcassandra.ring_delay_ms=10000 -Dcassandra.broadcast_interval_ms=5000 -Dcassandra.skip_wait_for_gossip_to_settle=0
      -Dcassandra.approximate_time_precision_ms=50

nodes:
  server:
    count: nodes
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.heap * 3 // 2 + 384 }}"
      volume: "{{ parameters.disk }}"
    ports:
      cql: "{{ parameters.cql_port }}"
      gossip: "{{ parameters.gossip_port }}"
      jmx: auto
    env:
      # A node that crashes at the end of its decommission must start, so that the hook can run again.
      JAVA_OPTIONS: >-
        -Xms{{ parameters.heap }}m -Xmx{{ parameters.heap }}m {{ parameters.java_options }}
        {% if node.operation == 'remove' %}-Dcassandra.override_decommission=true{% endif %}
        {% if node.mode == 'replace' and node.outputs.has_tokens %}-Dcassandra.replace_address_first_boot={{ node.previous.address }}:{{ node.ports.gossip }}{% endif %}
      CREATES: >-
        {% if node.mode == 'bootstrap' and not nodes.server | selectattr('mode', 'eq', 'restart') | list -%}
        {{ 'datacenter' if parameters.cluster_name else 'ring' }}{% endif %}
      DATACENTER: "{{ parameters.datacenter }}"
      PASSWORD: "{{ parameters.password }}"
      GOSSIP_SECRET: "{{ parameters.gossip_secret }}"
      # The nodes that have joined the ring.
      RING: "{% for peer in nodes.server if peer.mode == 'restart' %}{{ peer.name }},{{ peer.address }}:{{ peer.ports.gossip }} {% endfor %}"
    files:
      cassandra.yaml: cassandra.yaml.j2
      cassandra-rackdc.properties: rackdc.properties.j2
      jmx.password: jmx.password.j2
    run: run_server
    ready: accepts_clients
    # SIGTERM has the effect of `nodetool drain`.
    grace: 10mins
    hooks:
      # A replacement keeps the rack, because another rack would change the owners of data without moving the data.
      init: [{run: echo "$RACK", env: {RACK: "{{ (node.outputs.rack or node.rack) | string | tojson }}"}, output: rack}]
      gate:
        - {each: server, run: peers_are_up}
        - {run: pem_gate certificate; schema_allows_operation}
      after_start:
        - {run: echo true, when: not node.outputs.has_tokens, output: has_tokens}
        - run: replicate_accounts
          when: >-
            nodes.server | selectattr('outputs.has_account') | list
            and operation in ['deploy', 'add'] and nodes.server | selectattr('mode', 'eq', 'restart') | list | length <= 3
        - run: create_account
          when: not nodes.server | selectattr('outputs.has_account') | list
          env: {JOINED_RING: "{{ parameters.cluster_name }}"}
          output: has_account
        # Each node keeps the output, because any node can be removed.
        - run: echo true
          when: not node.outputs.has_account and nodes.server | selectattr('outputs.has_account') | list
          output: has_account
        # The replacement has copied each range from only one replica.
        - {run: repair_locally, when: operation == 'replace', timeout: 7days}
      decommission: [{run: decommission, when: node.mode == 'restart' or node.outputs.has_tokens, timeout: 7days}]
      removed: subject_has_left

plans:
  repair:
    description: Make the replicas of all data equal
    schedule: "{{ parameters.repair_schedule }}"
    phases:
      - {each: server, run: repair_share, timeout: 7days}
  cleanup:
    description: Delete the data that has moved to new nodes
    after: [add]
    schedule: "{{ parameters.cleanup_schedule }}"
    phases:
      - {each: server, run: nodetool cleanup, timeout: 7days}
  replicate:
    description: Give this data center replicas of the other data centers' keyspaces, and copy their data
    after: [deploy]
    phases:
      - any: server
        run: admin replicateKeyspaces "$KEYSPACES"
        env: {KEYSPACES: "{{ parameters.keyspaces }}"}
        output: has_remote_peers
      - {each: server, when: nodes.server | selectattr('outputs.has_remote_peers') | list, run: admin rebuild, timeout: 7days}
      # A rebuild copies each range from only one replica.
      - {each: server, when: nodes.server | selectattr('outputs.has_remote_peers') | list, run: repair_share, timeout: 7days}
  forget:
    description: Remove a data center whose service is deleted or lost for ever
    parameters:
      datacenter: {description: Name of that data center}
      lose_data: {type: boolean, default: false, description: Give up the keyspaces that have no replicas elsewhere}
    phases:
      - {any: server, where: node.ready, run: admin forget "$ARG_DATACENTER" "$ARG_LOSE_DATA", timeout: 24hrs}
  set-password:
    description: Change the password of this data center's superuser
    phases:
      - {any: server, where: node.ready, run: set_password}
  resume:
    description: Continue a join that has failed, for example because a peer crashed
    recover: nodes.server | selectattr('running') | rejectattr('mode', 'eq', 'restart') | list
    delay: 5mins
    phases:
      - {any: server, where: node.mode != 'restart', run: resume_join, timeout: 7days}

endpoints:
  contact_points: "{% for peer in nodes.server %}{{ peer.host }}:{{ peer.ports.cql }}{{ '' if loop.last else ',' }}{% endfor %}"
  addresses: "{% for peer in nodes.server %}{{ peer.address }}:{{ peer.ports.cql }}{{ '' if loop.last else ',' }}{% endfor %}"
  datacenter: "{{ parameters.datacenter }}"
  user: "cassandra{% if parameters.cluster_name or nodes.server | selectattr('outputs.has_account') | list %}_{{ parameters.datacenter }}{% endif %}"
  password: "{{ parameters.password }}"
  tls: "{{ 'true' if parameters.certificate else 'false' }}"
  # For further data centers.
  join_seeds: >-
    {% for peer in (nodes.server | selectattr('mode', 'eq', 'restart') | list)[:parameters.seeds] -%}
    {{ peer.address }}:{{ peer.ports.gossip }}{{ '' if loop.last else ',' }}{% endfor %}
  cluster_name: "{{ parameters.cluster_name or service.name }}"
  gossip_secret: "{{ parameters.gossip_secret if parameters.publish_secret else '' }}"
