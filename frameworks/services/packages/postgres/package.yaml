name: postgres
version: "17.12"
description: PostgreSQL with automatic failover and recovery to a point in time
mirror: https://snapshot.debian.org/archive
architecture: x86_64

parameters:
  servers: {type: integer, default: 2, min: 1, max: 9, description: Number of servers. Several servers also get three members of etcd}
  cpus: {type: number, default: 0.5, min: 0.01, description: CPUs of each server}
  memory: {type: integer, default: 1024, min: 192, description: Memory of each server in MiB}
  disk: {type: integer, default: 10240, min: 512, description: Space for data and WAL in MiB}
  max_connections: {type: integer, default: 100, min: 25, description: Maximum number of connections to each server}
  port: {default: same, description: "Port of the servers: a number, same for a free port that all servers share, or auto for any free ports"}
  synchronous: {type: boolean, default: true, description: Acknowledge a commit only after a replica has stored it}
  settings: {default: "", description: "Further settings of PostgreSQL, as NAME=VALUE;NAME=VALUE"}
  require_tls: {type: boolean, default: true, description: Refuse clients that do not use TLS}
  certificate: {type: secret, default: "", description: Secret with the certificate chain and key for clients in PEM. The default is self-signed}
  password: {type: password, plan: set-password, description: Password of the user app}
  admin_password: {type: password, plan: set-admin-password, description: Password of the superuser postgres}
  peer_password: {type: password, description: "Password of the user mezzo, and source of the key for TLS between the nodes"}
  backups: {type: boolean, default: false, description: Send backups and WAL to the role's backup storage}
  backup_schedule: {default: "0 3 * * *", description: Cron expression for backups in UTC}
  backup_days: {type: integer, default: 14, min: 1, max: 3650, description: Number of past days to which a copy can recover}
  restore: {default: "", fixed: true, description: "Service whose backups to start from, as NAME or NAME/ID"}
  restore_time: {type: time, default: "", fixed: true, description: "Time to recover to, such as 2027-01-04 10:15Z. The default is the end of the archive"}
  version: {type: integer, default: 17, description: Major version of PostgreSQL}

rules:
  - require: parameters.version == 17
    message: >-
      this package runs PostgreSQL 17, and cannot change the major version of a service; create a new service with
      a package for that version, and copy the data with `pg_dump --format=custom OLD_URL | pg_restore --dbname=NEW_URL`
  - require: parameters.runtime == 'image'
    message: the programs of this package need the image of Debian 13, so runtime must be image
  - require: parameters.peer_password | length >= 24
    message: peer_password must have at least 24 characters, because a key is derived from it
  - require: parameters.backup_schedule
    message: backup_schedule must not be empty, because WAL expires only with backups; to end the backups, set backups=false
  - require: parameters.restore or not parameters.restore_time
    message: restore_time needs the parameter restore

storage: {backups: backups, retention: backup_days, restore: parameters.restore}

profiles:
  dev: {servers: 1, cpus: 0.05, memory: 256, disk: 1024, port: auto}

env:
  PEER_PASSWORD: "{{ parameters.peer_password }}"
  MEMBER_ADDRESSES: "{% for member in nodes.etcd %}{{ member.address }}:{{ member.ports.client }} {% endfor %}"

nodes:
  etcd:
    count: 3
    when: parameters.servers > 1
    parallel: true
    resources: {cpus: 0.1, mem: 160, volume: 512, hook_mem: 64}
    ports: {client: auto, peer: auto}
    env:
      MEMBERS: >-
        {% for member in nodes.etcd -%}
        {{ member.name }}=https://{{ member.address }}:{{ member.ports.peer }}{{ '' if loop.last else ',' }}
        {%- endfor %}
    run: run_etcd
    ready: is_in_majority "$NODE_ADDRESS:$NODE_PORT_CLIENT"
    ready_interval: 4secs
    grace: 30secs
    hooks:
      init:
        - each: etcd
          where: node.running and node.mode == 'restart' and node.operation != 'replace'
          run: remove_lost_members
          env:
            IS_LAST_MEMBER: "{% from 'nodes.j2' import has_one_member_left %}{{ has_one_member_left() }}"
        - run: enroll_member
          env:
            HAS_MEMBERS: "{% from 'nodes.j2' import has_data %}{{ has_data(nodes.etcd) }}"
            TOKEN: "{{ nodes.etcd | map(attribute='id') | join }}"
      after_start:
        - when: nodes.server | selectattr('leader') | list
          run: move_etcd_leader_from "$PRIMARY_ADDRESS"
          env: {PRIMARY_ADDRESS: "{% for peer in nodes.server if peer.leader %}{{ peer.address }}{% endfor %}"}
      gate:
        - when: operation != 'remove'
          run: etcd_can_spare_subject
          env:
            OTHER_MEMBERS: >-
              {% for member in nodes.etcd if member.name != subject.name %}
              {{ member.name }},{{ member.address }}:{{ member.ports.client }}
              {% endfor %}
        - {when: operation == 'remove', each: server, run: require_no_patroni}

  server:
    count: servers
    # The primary must run under Patroni whenever it has a replica.
    scale_around_update: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.memory }}"
      volume: "{{ parameters.disk }}"
    ports: {sql: "{{ parameters.port }}", api: auto}
    env:
      FAILOVER: "{{ parameters.servers > 1 }}"
      HAS_PEERS: "{% from 'nodes.j2' import has_data %}{{ has_data(nodes.server | rejectattr('name', 'eq', node.name)) }}"
      SYNCHRONOUS: "{{ parameters.synchronous }}"
      SELF: "{{ node.address }}:{{ node.ports.sql }}"
      SELF_API: "{{ node.address }}:{{ node.ports.api }}"
      # The servers that have data and keep it.
      SERVERS: >-
        {% for peer in nodes.server if peer.mode == 'restart' and peer.operation not in ['remove', 'replace'] %}
        {{ peer.name }},{{ peer.address }}:{{ peer.ports.sql }},{{ peer.address }}:{{ peer.ports.api }}
        {% endfor %}
      PGHOST: "{{ node.address }}"
      PGPORT: "{{ node.ports.sql }}"
      PGUSER: mezzo
      PGPASSWORD: "{{ parameters.peer_password }}"
      PGDATABASE: postgres
      PGSSLMODE: require
      # An impostor on a peer's address could otherwise ask for the password in plain text.
      PGCHANNELBINDING: require
      SERVICE_ID: "{{ service.id }}"
      # WAL that waits for the archive must not fill the volume.
      QUEUE_MB: "{{ parameters.disk // 4 }}"
    files:
      postgresql.conf: postgresql.conf.j2
      pg_hba.conf: pg_hba.conf.j2
      patroni.yml: patroni.yml.j2
      cluster.json: cluster.json.j2
    run: run_server
    ready: is_serving
    ready_interval: 1secs
    leader: primary
    grace: 10mins
    hooks:
      # Only the first server of the first deployment gets new data, which Patroni then copies.
      init:
        - when: &is_first node.mode == 'bootstrap' and not nodes.server | selectattr('mode', 'in', ['restart', 'replace']) | list
          run: if [[ $SOURCE ]]; then restore_data; else create_data; fi
          env: {SOURCE: "{{ parameters.restore }}", TARGET_TIME: "{{ parameters.restore_time }}", VOLUME_MB: "{{ node.volume_mb }}"}
          output: restored_until
          timeout: 24hrs
        - when: *is_first
          run: create_accounts
          env: {APP_PASSWORD: "{{ parameters.password }}", ADMIN_PASSWORD: "{{ parameters.admin_password }}"}
      before_start: &publish
        - when: parameters.servers > 1 and 'restart' in nodes.etcd | map(attribute='mode')
          run: publish_settings
      # The third server turns the strict mode on.
      after_start: *publish
      gate:
        - when: operation == 'restart'
          run: check_major_version; pem_gate certificate
        - when: new_parameters and new_parameters.settings
          run: check_new_settings
          env: {SETTINGS: "max_connections={{ new_parameters.max_connections }};{{ new_parameters.settings }}"}
        - when: operation in ['remove', 'replace']
          run: require_other_copy
        - when: &has_replicas nodes.server | selectattr('mode', 'eq', 'restart') | list | length > 1
          run: cluster_can_spare_subject
      before_stop:
        - {when: *has_replicas, run: hand_over}
      decommission:
        - {any: server, when: *has_replicas, run: publish_settings; hand_over}
      forget: ensure_other_primary
      removed: ensure_other_primary

plans:
  set-password:
    description: Change the password of the user app
    phases:
      - {any: server, where: node.leader, run: set_password app}
  set-admin-password:
    description: Change the password of the user postgres
    phases:
      - {any: server, where: node.leader, run: set_password postgres}
  # A rolling restart cannot lower a limit, because a replica needs at least its primary's limits.
  lower-limits:
    description: Restart the servers that still have higher limits than the parameters ask for
    after: [restart]
    phases:
      - each: server
        when: parameters.servers > 1
        where: node.running
        run: has_pending_restart && echo true || echo false
        output: has_pending_restart
      - each: server
        when: parameters.servers > 1
        where: node.leader and node.outputs.has_pending_restart
        run: restart_if_pending
        expect: node.ready
      - each: server
        when: parameters.servers > 1
        where: node.running and not node.leader and node.outputs.has_pending_restart
        run: restart_if_pending
        expect: node.ready
  reclone:
    description: Copy the primary's data to the replicas whose WAL the primary no longer has
    recover: >-
      nodes.server | selectattr('leader') | selectattr('ready') | list and
      nodes.server | selectattr('running') | selectattr('mode', 'eq', 'restart') | rejectattr('ready') | list
    phases:
      - {each: server, where: node.running and not node.ready, run: reclone_if_stranded}
  backup:
    description: Copy the primary's data to the role's backup storage
    schedule: "{{ parameters.backup_schedule if parameters.backups else '' }}"
    recover: parameters.backups and nodes.server | selectattr('leader') | selectattr('needs_recovery') | list
    phases:
      - {any: server, when: not parameters.backups, run: require_backups}
      - any: server
        where: node.leader and node.ready
        run: back_up
        env: {BACKUP_DAYS: "{{ parameters.backup_days }}"}
        output: backups
        timeout: 24hrs

endpoints:
  url: "{% from 'endpoints.j2' import url %}{{ url() }}"
  libpq_url: "{% from 'endpoints.j2' import url %}{{ url() }}&connect_timeout=2&keepalives_idle=5&keepalives_interval=2"
  primary: "{% from 'endpoints.j2' import primary %}{{ primary() }}"
  members: "{% from 'endpoints.j2' import servers %}{{ servers('host') }}"
  addresses: "{% from 'endpoints.j2' import servers %}{{ servers('address') }}"
  database: app
  user: app
  password: "{{ parameters.password }}"
  admin_password: "{{ parameters.admin_password }}"
  first_backup: "{% from 'backups.j2' import summary %}{{ summary('first') }}"
  last_backup: "{% from 'backups.j2' import summary %}{{ summary('last') }}"
  restored_until: "{{ nodes.server | map(attribute='outputs.restored_until') | select | join }}"

app_secrets: [url, libpq_url]

warnings:
  - >-
    {% if nodes.server | map(attribute='ports.sql') | unique | list | length > 1 -%}
    the port in `url` and `primary` changes at a failover, because the servers have different ports;
    run the servers on different agents, and set port=same{% endif %}
  - >-
    {% from 'backups.j2' import summary %}{% if summary('gaps') -%}
    the archive of WAL has gaps, so a copy cannot recover to all times {{ summary('gaps') }}{% endif %}
