name: model
parameters:
  nodes: {type: integer, default: 3, min: 2, max: 5}
  version: {type: integer, default: 1}
  mem: {type: integer, default: 64}
  disk: {type: integer, default: 1024}
  port: {default: auto}
  password: {type: password}
  schedule: {default: ""}
env: {VERSION: "{{ parameters.version }}"}
nodes:
  meta:
    count: 2
    parallel: true
    resources: &resources {cpus: 1, mem: "{{ parameters.mem }}", volume: "{{ parameters.disk }}"}
    run: server
  data:
    count: nodes
    resources: *resources
    ports: {client: "{{ parameters.port }}"}
    env: {PEERS: "{{ nodes.data | length }}"}
    run: server
    leader: primary
    hooks:
      init: init
      gate: gate
      before_stop: before_stop
      after_start: after_start
      decommission: decommission
      forget: forget
      removed: removed
plans:
  cleanup:
    after: [add]
    phases: [{each: data, run: cleanup}]
  grow:
    schedule: "{{ parameters.schedule }}"
    phases:
      - {any: data, run: measure, expect: output.percent > 0, output: disk}
      - {add: data, when: "nodes.data | map(attribute='outputs.disk') | select | list and parameters.nodes < 4"}
endpoints: {password: "{{ parameters.password }}"}
