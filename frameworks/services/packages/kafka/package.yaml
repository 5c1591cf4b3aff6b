name: kafka
version: 4.3.2
description: Apache Kafka, an event log

parameters:
  brokers: {type: integer, default: 3, min: 1, description: Number of brokers}
  controllers: {type: integer, default: 3, choices: [1, 3, 5], fixed: true, description: Number of KRaft controllers}
  replicas: {type: integer, default: 3, min: 1, fixed: true, description: Default replication factor of new topics}
  password: {type: password, plan: set-password, overlap: true, description: Password of the user admin}
  certificate: {type: secret, default: "", description: "Secret with a PEM certificate chain and key; clients must then use TLS"}
  certificate_for: {default: names, choices: [names, addresses], description: "Identities of the brokers in the certificate: DNS names or IP addresses"}
  port: {default: auto, description: Port of the brokers}
  cpus: {type: number, default: 2, min: 0.02, description: "CPUs of each broker; a controller gets half as many, but at least 0.12"}
  heap: {type: integer, default: 2048, min: 128, description: Java heap of each broker in MiB}
  page_cache: {type: integer, default: 2048, min: 0, description: Memory for the cached files of each broker in MiB}
  disk: {type: integer, default: 51200, min: 256, description: Size of each broker's volume in MiB}
  controller_heap: {type: integer, default: 1024, min: 64, description: Java heap of each controller in MiB}
  controller_disk: {type: integer, default: 5120, min: 256, description: Size of each controller's volume in MiB}
  settings: {default: "", description: "Further settings of the brokers, as NAME=VALUE separated by semicolons"}
  controller_settings: {default: "", description: Further settings of the controllers}
  java_options: {default: "", description: Further options for Java}
  throttle: {type: integer, default: 50, min: 1, description: Rate at which a broker receives moved replicas in MiB/s}
  autoscale_min: {type: integer, default: 0, min: 0, description: "Number of brokers down to which the service shrinks by itself; 0 removes no broker"}
  autoscale_max: {type: integer, default: 0, min: 0, description: Number of brokers up to which the service grows by itself}
  autoscale_percent: {type: integer, default: 70, min: 1, max: 100, description: Average usage of the volumes at which a broker is added}
  autoscale_delay: {type: integer, default: 1440, min: 1, description: Minutes of low usage before each automatic removal of a broker}

rules:
  - require: parameters.brokers >= parameters.replicas
    message: brokers must be at least replicas; for fewer brokers, create the service with fewer replicas
  - require: parameters.autoscale_min == 0 or parameters.autoscale_min >= parameters.replicas
    message: autoscale_min must be 0, or at least replicas
  - require: parameters.autoscale_min <= parameters.autoscale_max
    message: autoscale_max must be at least autoscale_min
  - require: "parameters.password | tojson == '\"' ~ parameters.password ~ '\"'"
    message: the password must not contain quotes, backslashes, control characters, <, > or &
  - require: 1 not in (parameters.settings ~ ";" ~ parameters.controller_settings) | split(";") | map("trim") | select | map("split", "=") | map("list") | map("length")
    message: each setting must have the form NAME=VALUE

profiles:
  dev:
    controllers: 1
    # A small share leaves CPU time to the hooks on a busy machine.
    cpus: 0.04
    heap: 128
    page_cache: 32
    disk: 512
    controller_heap: 96
    controller_disk: 256
    # By default, all nodes write an empty record to their disks twice a second.
    controller_settings: metadata.max.idle.interval.ms=5000
    java_options: -XX:+UseSerialGC -XX:TieredStopAtLevel=1

env:
  CONTROLLERS: "{% for peer in nodes.controller %}{{ peer.address }}:{{ peer.ports.kafka }}{{ '' if loop.last else ',' }}{% endfor %}"

files:
  server.properties: server.properties.j2
  login.properties: login.properties.j2
  passwords: passwords.j2
  log4j2.properties: log4j2.properties

# A broker waits five minutes for the controllers. Then it exits, and is restarted.
deploy_together: true

nodes:
  controller:
    count: controllers
    parallel: true
    resources:
      # All starting brokers wait for a controller, so small brokers must not outweigh it.
      cpus: "{{ [parameters.cpus / 2, 0.12] | max }}"
      mem: "{{ parameters.controller_heap * 5 // 4 + 224 }}"
      volume: "{{ parameters.controller_disk }}"
    ports: {kafka: auto}
    env:
      JAVA_OPTIONS: "-Xmx{{ parameters.controller_heap }}m {{ parameters.java_options }}"
    run: serve
    ready: knows_leader
    hooks:
      init:
        - run: format_controller
          env:
            SERVICE_ID: "{{ service.id }}"
            FOUNDERS: "{% for peer in nodes.controller if node.mode == 'bootstrap' %}{{ peer.index }},{{ peer.host }}:{{ peer.ports.kafka }},{{ peer.id }} {% endfor %}"
      gate: pem_gate certificate; admin quorum-gate "$(controller_id "$SUBJECT_INDEX")"
      after_start:
        - run: admin await-voter "$(directory_id)"
          when: operation != "deploy"

  broker:
    count: brokers
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.heap * 5 // 4 + 224 + parameters.page_cache }}"
      volume: "{{ parameters.disk }}"
    ports: {kafka: "{{ parameters.port }}", peer: auto}
    env:
      JAVA_OPTIONS: "-Xmx{{ parameters.heap }}m {{ parameters.java_options }}"
    run: serve
    ready: is_listening
    grace: 10mins
    hooks:
      init:
        - run: format_broker
          env: {SERVICE_ID: "{{ service.id }}"}
      gate:
        - run: pem_gate certificate; admin gate "$SUBJECT_INDEX"
          when: operation != "remove"
        - run: admin removal-gate "$SUBJECT_INDEX"
          when: operation == "remove"
          env:
            VOLUMES_MB: &volumes "{% for peer in nodes.broker %}{{ peer.index }}={{ peer.volume_mb }} {% endfor %}"
      after_start:
        - run: admin restore-leaders "$SUBJECT_INDEX"
          when: operation not in ["deploy", "add"]
      decommission:
        - run: admin evacuate "$SUBJECT_INDEX"
          any: broker
          env: &moves
            THROTTLE_MB: "{{ parameters.throttle }}"
            BROKER_IDS: &ids "{{ nodes.broker | map(attribute='index') | join(',') }}"
      removed:
        - {run: admin unregister "$SUBJECT_INDEX", env: *moves}

plans:
  rebalance:
    description: Spread replicas and leaders evenly over racks and brokers
    parameters:
      topics: {default: "", description: "Topics, separated by commas; empty for all topics"}
      brokers: {default: "", description: "Ids of the brokers to use, separated by commas; empty for all brokers"}
      replicas: {type: integer, default: 0, min: 0, description: "New replication factor; 0 keeps it"}
    phases:
      - {any: broker, run: rebalance, env: *moves}
  autoscale:
    description: Add a broker if the volumes are too full, or remove a spare broker
    schedule: "{{ '* * * * *' if parameters.brokers < parameters.autoscale_max or parameters.autoscale_min > 0 else '' }}"
    phases:
      - each: broker
        run: volume_percent
        env: {VOLUME_MB: "{{ node.volume_mb }}"}
        output: volume_percent
      # The average falls as soon as the new broker exists, so a slow rebalance does not add further brokers.
      - add: broker
        when: >-
          parameters.brokers < parameters.autoscale_max and
          nodes.broker | map(attribute="outputs.volume_percent") | select | sum >= parameters.autoscale_percent * parameters.brokers
      - any: broker
        where: node.index == nodes.broker[0].index
        when: parameters.autoscale_min > 0 and parameters.brokers > parameters.autoscale_min and nodes.broker[0].ready
        run: find_spare_broker
        env:
          BROKER_IDS: *ids
          VOLUMES_MB: *volumes
          DELAY_CHECKS: "{{ parameters.autoscale_delay }}"
          PERCENT_AFTER: "{{ nodes.broker | map(attribute='outputs.volume_percent') | select | sum // ([parameters.brokers - 1, 1] | max) }}"
          # After a removal, the data must grow by a third before a broker is added again.
          PERCENT_MAX: "{{ parameters.autoscale_percent * 3 // 4 }}"
        output: spare_broker
      - remove: broker
        when: >-
          parameters.autoscale_min > 0 and parameters.brokers > parameters.autoscale_min and nodes.broker[0].ready and
          nodes.broker[0].outputs.spare_broker == nodes.broker[-1].index
  set-password:
    description: Change the password of clients and peers
    phases:
      - {each: controller, run: accept_password}
      - {each: broker, run: accept_password}
      - {each: controller, run: use_password}
      - {each: broker, run: use_password}
  spread:
    description: Move replicas to new brokers if automatic scaling is on
    after: [add]
    phases:
      - {any: broker, run: rebalance, env: *moves, when: parameters.autoscale_max > 0}

endpoints:
  bootstrap: "{% for broker in nodes.broker %}{{ broker.host }}:{{ broker.ports.kafka }}{{ '' if loop.last else ',' }}{% endfor %}"
  addresses: "{% for broker in nodes.broker %}{{ broker.address }}:{{ broker.ports.kafka }}{{ '' if loop.last else ',' }}{% endfor %}"
  security: "{{ 'SASL_SSL' if parameters.certificate else 'SASL_PLAINTEXT' }} with the mechanism PLAIN"
  user: admin
  password: "{{ parameters.password }}"

client_files:
  client.properties: login.properties.j2
