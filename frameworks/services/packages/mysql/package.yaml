name: mysql
version: 8.4.13
description: MySQL with Group Replication, automatic failover and backups
software: "{{ 'restic.lock' if parameters.backups or (parameters.restore and '/' not in parameters.restore) else 'software.lock' }}"
mirror: https://snapshot.debian.org/archive

parameters:
  servers: {type: integer, default: 3, min: 1, max: 9, description: Number of servers}
  cpus: {type: number, default: 2, min: 0.01, description: CPUs of each server}
  buffer_pool: {type: integer, default: 2048, min: 32, description: Size of InnoDB's buffer pool in MiB}
  max_connections: {type: integer, default: 200, min: 40, description: Maximum number of connections to each server}
  disk: {type: integer, default: 20480, min: 512, description: Space for data and logs in MiB. A volume is twice as large with backups or hdfs}
  port: {default: same, description: "Port of all servers: a number, `same` for one free port, or `auto` for any free ports"}
  expel_timeout: {type: integer, default: 5, min: 0, max: 3600, description: Seconds until the group expels a member that it suspects}
  settings: {default: "", description: "Further options of mysqld, as NAME=VALUE;NAME=VALUE"}
  password: {type: password, plan: set-password, overlap: true, description: Password of the user app}
  root_password: {type: password, plan: set-root-password, overlap: true, description: Password of the user root}
  group_password: {type: password, description: "Password of the user mezzo, for replication and hooks"}
  backups: {type: boolean, default: false, description: Send backups to the role's backup storage}
  hdfs: {type: service, package: hdfs, endpoints: [url], default: "", description: HDFS service to send backups to}
  backup_schedule: {default: "0 3 * * *", description: "Cron expression for backups in UTC, or empty"}
  backup_days: {type: integer, default: 14, min: 1, max: 3650, description: Number of days for which the role's storage keeps backups}
  restore: {default: "", fixed: true, description: "Service whose newest backup to start from, or URL of a backup in HDFS"}
  restore_before: {type: time, default: "", fixed: true, description: "Ignore backups after this time, such as 2027-01-04 10:15Z"}

rules:
  - require: parameters.hdfs or '/' not in parameters.restore
    message: a URL in restore needs the parameter hdfs
  - require: not parameters.restore_before or (parameters.restore and '/' not in parameters.restore)
    message: restore_before needs the name of a service in restore
  # Services keep the default of the package with which they were created.
  - require: not parameters.backups or parameters.mirror != 'https://repo.maven.apache.org/maven2'
    message: backups need restic from Debian's archive; also set mirror=https://snapshot.debian.org/archive
  - require: >-
      ["'", "\\", "\n"] | select('in', parameters.password ~ parameters.root_password ~ parameters.group_password) | list == []
    message: passwords must not contain apostrophes, backslashes or line breaks
  - require: parameters.group_password | length <= 32
    message: group_password must have at most 32 characters

storage: {backups: backups, retention: backup_days, restore: parameters.restore and '/' not in parameters.restore}

profiles:
  dev: {servers: 1, cpus: 0.05, buffer_pool: 32, max_connections: 50, disk: 1024, port: auto, expel_timeout: 0}

nodes:
  server:
    count: servers
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.buffer_pool * 9 // 8 + parameters.max_connections * 2 + 896 }}"
      volume: "{{ parameters.disk * (2 if parameters.backups or parameters.hdfs else 1) }}"
      hook_mem: 384
    ports: {sql: "{{ parameters.port }}"}
    env:
      MYSQL_PWD: "{{ parameters.group_password }}"
      SELF: "{{ node.address }}:{{ node.ports.sql }}"
      # The servers that may have data.
      SERVERS: >-
        {% for peer in nodes.server if peer.running or (peer.mode == 'restart' and peer.operation != 'remove') %}
        {{ peer.name }},{{ peer.address }}:{{ peer.ports.sql }}
        {% endfor %}
    files: {my.cnf: my.cnf.j2, init.sql: init.sql.j2}
    run: run_server
    sidecars:
      joiner: {run: stay_in_group, mem: 32}
    ready: is_serving
    leader: primary
    grace: 10mins
    hooks:
      # All nodes have the mode `bootstrap` only while the first server is deployed.
      init:
        - run: initialize
          when: not parameters.restore or nodes.server | map(attribute='mode') | unique | list != ['bootstrap']
        - run: restore_from_storage "$SOURCE" "$BEFORE"
          when: parameters.restore and '/' not in parameters.restore and nodes.server | map(attribute='mode') | unique | list == ['bootstrap']
          env: {SOURCE: "{{ parameters.restore }}", BEFORE: "{{ parameters.restore_before }}"}
          timeout: 24hrs
        - run: download_backup
          when: ('/' in parameters.restore) and nodes.server | map(attribute='mode') | unique | list == ['bootstrap']
          env: {URL: "{{ parameters.restore }}"}
          software: hdfs
          timeout: 24hrs
      join:
        - run: create_group
          when: nodes.server | map(attribute='mode') | unique | list == ['bootstrap']
          env: {APP_PASSWORD: "{{ parameters.password }}", ROOT_PASSWORD: "{{ parameters.root_password }}"}
      gate: group_can_spare_subject
      before_stop: hand_over
      # A server leaves the group when it shuts down.
      decommission: [{any: server, run: hand_over}]
      removed: subject_has_left || fail "the group still counts $SUBJECT_NAME, or has no majority"

plans:
  recover:
    description: Start the group again after all servers have left it
    recover: nodes.server | selectattr('running') | list and not nodes.server | selectattr('ready') | list
    delay: 10secs
    phases:
      - {any: server, run: recover_group}
  set-password:
    description: Change the password of the user app
    phases:
      - {any: server, where: node.ready, run: set_password app}
  set-root-password:
    description: Change the password of the user root
    phases:
      - {any: server, where: node.ready, run: set_password root}
  backup:
    description: Copy a secondary's data to the role's backup storage, or to HDFS
    schedule: "{{ parameters.backup_schedule if parameters.backups or parameters.hdfs else '' }}"
    phases:
      - {any: server, when: not parameters.backups and not parameters.hdfs, run: require_backups}
      - any: server
        where: node.ready
        run: take_snapshot
        env: {VOLUME_MB: "{{ node.volume_mb }}"}
        output: snapshot
        timeout: 24hrs
      - any: server
        when: parameters.backups
        where: &has_snapshot node.outputs.snapshot == nodes.server | map(attribute='outputs.snapshot') | select | max
        run: store_snapshot "$SNAPSHOT"
        env: {SNAPSHOT: "{{ node.outputs.snapshot }}", SERVICE_ID: "{{ service.id }}", BACKUP_DAYS: "{{ parameters.backup_days }}"}
        output: stored
        timeout: 24hrs
      - any: server
        when: parameters.hdfs
        where: *has_snapshot
        run: upload_snapshot
        env: {URL: "{{ uses.hdfs.url }}/backups/{{ service.name }}/{{ node.outputs.snapshot }}"}
        software: hdfs
        output: backup
        timeout: 24hrs
      - {any: server, where: *has_snapshot, run: rm -rf "$DATA/snapshot"}

endpoints:
  primary: "{% for peer in (nodes.server | selectattr('leader') | list or nodes.server)[:1] %}primary.{{ service.domain }}:{{ peer.ports.sql }}{% endfor %}"
  members: "{% for peer in nodes.server %}{{ peer.host }}:{{ peer.ports.sql }}{{ '' if loop.last else ',' }}{% endfor %}"
  addresses: "{% for peer in nodes.server %}{{ peer.address }}:{{ peer.ports.sql }}{{ '' if loop.last else ',' }}{% endfor %}"
  database: app
  user: app
  password: "{{ parameters.password }}"
  root_password: "{{ parameters.root_password }}"
  last_backup: "{{ nodes.server | map(attribute='outputs.backup' if parameters.hdfs else 'outputs.stored') | select | max | default('') }}"

warnings:
  - >-
    {% if nodes.server | map(attribute='ports.sql') | unique | list | length > 1 -%}
    the port of `primary` changes at a failover, because the servers have different ports;
    use `members`, or run the servers on different agents and set port=same{% endif %}
