# The package of simulated services. Each command is a `Behaviour` of the simulated hosts.
name: model
parameters:
  nodes: {type: integer, default: 2, min: 1}
  version: {type: integer, default: 1}
  mem: {type: integer, default: 64}
  disk: {type: integer, default: 64}
env: {VERSION: "{{ parameters.version }}"}
nodes:
  data:
    count: nodes
    resources: {cpus: 0.1, mem: "{{ parameters.mem }}", volume: "{{ parameters.disk }}"}
    run: "- 0 true"
    hooks:
      gate: "50 0 true"
      decommission: "50 0 true"
plans:
  repair:
    phases: [{any: data, run: "50 0 true"}]
