name: yarn
version: 3.5.0
description: Apache Hadoop YARN, with NodeManagers that grow and shrink
insecure: true

parameters:
  zookeeper: {type: service, package: zookeeper, endpoints: [connect], fixed: true, description: Service that stores the ResourceManagers' state}
  hdfs: {type: service, package: hdfs, endpoints: [http], fixed: true, description: Default file system of jobs}
  nodemanagers: {type: integer, default: 3, min: 0, description: Number of NodeManagers}
  cpus: {type: number, default: 4, min: 0.01, description: CPUs of a NodeManager with its containers}
  mem: {type: integer, default: 8192, description: Memory of a NodeManager with its containers in MiB}
  disk: {type: integer, default: 20480, min: 256, description: Size of a NodeManager's volume in MiB}
  nodemanager_heap: {type: integer, default: 512, min: 128, description: Java heap of a NodeManager in MiB}
  resourcemanager_cpus: {type: number, default: 1, min: 0.01, description: CPUs of a ResourceManager}
  resourcemanager_heap: {type: integer, default: 2048, min: 128, description: Java heap of a ResourceManager in MiB}
  task_mem: {type: integer, default: 1024, min: 384, description: Default memory of a MapReduce container in MiB}
  decommission_timeout: {type: integer, default: 3600, min: 1, max: 86400, description: Seconds for which a stopping NodeManager waits for its jobs}
  liveness_timeout: {type: integer, default: 600, min: 30, description: Seconds until a silent NodeManager or ApplicationMaster counts as lost}
  settings: {default: "", description: "Further properties of the servers and queues, as NAME=VALUE;NAME=VALUE"}
  java_options: {default: "", description: Further options for Java}

rules:
  - require: parameters.mem >= parameters.nodemanager_heap + 256 + parameters.task_mem
    message: mem must be at least nodemanager_heap + 256 + task_mem
  - require: parameters.settings | split(';') | select | map('split', '=') | map('list') | map('length') | select('lt', 2) | list == []
    message: settings must have the form NAME=VALUE;NAME=VALUE

profiles:
  dev:
    nodemanagers: 1
    cpus: 0.2
    mem: 1536
    disk: 1024
    nodemanager_heap: 128
    resourcemanager_cpus: 0.05
    resourcemanager_heap: 128
    task_mem: 384
    liveness_timeout: 90
    java_options: -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote

env:
  JAVA_OPTIONS: "-Xmx{{ parameters[node.type ~ '_heap'] }}m {{ parameters.java_options }}"
  RESOURCEMANAGERS: "{% for peer in nodes.resourcemanager %}{{ peer.name }},{{ peer.address }},{{ peer.ports.http }} {% endfor %}"

files:
  yarn-site.xml: server-site.xml.j2
  mapred-site.xml: mapred-site.xml.j2

nodes:
  resourcemanager:
    count: 2
    parallel: true
    resources:
      cpus: "{{ parameters.resourcemanager_cpus }}"
      mem: "{{ parameters.resourcemanager_heap * 5 // 4 + 256 }}"
      volume: 32
      hook_mem: 320
    ports: {client: auto, scheduler: auto, tracker: auto, admin: auto, http: auto}
    files: {capacity-scheduler.xml: capacity-scheduler.xml.j2}
    run: yarn_server resourcemanager.ResourceManager
    ready: resourcemanager_is_serving
    leader: active
    hooks:
      gate: other_resourcemanager_can_lead

  nodemanager:
    count: nodemanagers
    parallel: true
    resources:
      cpus: "{{ parameters.cpus }}"
      mem: "{{ parameters.mem }}"
      volume: "{{ parameters.disk }}"
      hook_mem: 32
    ports: {rpc: auto, localizer: auto, shuffle: auto, http: auto}
    run: run_nodemanager
    ready: listens_on "$NODE_ADDRESS" "$NODE_PORT_HTTP"
    hooks:
      gate: [{any: resourcemanager, run: active_resourcemanager}]
      before_stop: &flex_down
        - {any: resourcemanager, run: date +%s, output: vacating_since}
        - any: resourcemanager
          run: vacate
          env:
            SINCE: "{{ nodes.resourcemanager | map(attribute='outputs.vacating_since') | select | max }}"
            TIMEOUT_SECONDS: "{{ parameters.decommission_timeout }}"
      decommission: *flex_down
      after_start: offer_capacity

plans:
  smoke-test:
    description: Count words with MapReduce, and check the result in HDFS
    phases:
      - {any: resourcemanager, run: yarn_tool "$PACKAGE/SmokeTest.java", timeout: 1hrs}

endpoints:
  http: "{% for peer in nodes.resourcemanager %}http://{{ peer.address }}:{{ peer.ports.http }}{{ '' if loop.last else ',' }}{% endfor %}"
  hdfs_http: "{{ uses.hdfs.http }}"

client_files:
  yarn-site.xml: client-site.xml.j2
  mapred-site.xml: mapred-site.xml.j2
