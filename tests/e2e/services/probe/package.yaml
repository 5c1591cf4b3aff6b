# Uses the features that the example and ZooKeeper do not use.
name: probe
parameters:
  password: {type: password}
nodes:
  main:
    count: 1
    resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 64}
    files: {secret: secret.j2}
    run: exec sleep 3600
    sidecars:
      helper: {run: touch "$DATA/helper" && exec sleep 3600, mem: 32}
    ready: test -e "$DATA/helper" && exit 10
    leader: primary
    hooks:
      init: cp "$SOFTWARE/tool/version" "$DATA"
      gate: fail "closed, $(<"$CONF/secret")"
plans:
  inspect:
    phases:
      - {any: main, run: 'echo "[$(<"$DATA/version"), $(<"$SOFTWARE/tool/version")]"', output: versions}
      - {any: main, run: getent hosts "primary.$SERVICE.services.mesos" || again unknown, output: leader}
  broken:
    phases: [{any: main, run: cat /missing}]
endpoints: {password: "{{ parameters.password }}"}
