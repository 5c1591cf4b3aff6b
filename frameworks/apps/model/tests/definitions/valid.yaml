# Each case adds the fields `given` to {id: /shop/app, cmd: serve}, and then sends the partial update `update`, if any.
# `expect` maps paths of the response to their values; null stands for a missing field.

ports:
  given: {ports: [0, 8080]}
  expect: {ports: null, portDefinitions: [{port: 0, protocol: tcp}, {port: 8080, protocol: tcp}]}
no ports:
  given: {ports: []}
  expect: {portDefinitions: []}
ports with equal definitions:
  given: {ports: [80], portDefinitions: [{port: 80, name: http}]}
  expect: {portDefinitions/0/name: http}
uris:
  given: {uris: ["http://h/a.tar.gz?v=1", "http://h/b.jar"]}
  expect: {uris: null, fetch/0/extract: true, fetch/1: {uri: "http://h/b.jar", extract: false, executable: false, cache: false}}
Docker bridge:
  given: {container: {docker: {image: nginx, network: BRIDGE, portMappings: [{containerPort: 80}]}}, requirePorts: true}
  expect:
    networks: [{mode: container/bridge}]
    portDefinitions: null
    requirePorts: false
    container:
      type: DOCKER
      docker: {forcePullImage: false, image: nginx, parameters: [], privileged: false}
      volumes: []
      portMappings: [{containerPort: 80, hostPort: 0, labels: {}, protocol: tcp, servicePort: 0}]
Docker host network drops mappings:
  given: {container: {docker: {image: nginx, network: HOST, portMappings: [{containerPort: 80}]}}}
  expect: {networks: [{mode: host}], container/portMappings: null, portDefinitions/0/name: default}
Docker user network:
  given: {container: {docker: {image: nginx, network: USER}}, ipAddress: {networkName: lan, labels: {a: b}, groups: [x]}}
  expect: {ipAddress: null, networks: [{name: lan, mode: container, labels: {a: b}}], container/portMappings/0/hostPort: null}
address with discovery:
  given: {ipAddress: {discovery: {ports: [{number: 53, name: dns, protocol: udp}]}}}
  expect:
    networks: [{name: overlay, mode: container}]
    container: {type: MESOS, volumes: [], portMappings: [{containerPort: 53, labels: {}, name: dns, protocol: udp, servicePort: 0}]}
address on the bridge:
  given: {ipAddress: {networkName: mesos-bridge}}
  expect: {networks: [{mode: container/bridge}], container/type: MESOS, container/portMappings/0/name: default}
port definitions become mappings:
  given: {networks: [{mode: container/bridge}], portDefinitions: [{}, {}]}
  expect: {portDefinitions: null, container/portMappings/1/hostPort: 0, container/portMappings/2: null}
several networks:
  given: {networks: [{name: a}, {name: b}], container: {type: MESOS, portMappings: [{hostPort: 0, networkNames: [b]}]}}
  expect: {container/portMappings/0/networkNames: [b]}
nulls, unknown keys, case and fractions:
  given: {user: null, labels: null, storeUrls: [], instances: 2.0, killSelection: oldest_first, portDefinitions: [{protocol: TCP}]}
  expect: {labels: {}, storeUrls: null, instances: 2, killSelection: OLDEST_FIRST, portDefinitions/0/protocol: tcp}
relative ids:
  given: {id: shop/app/, dependencies: [db, ./cache]}
  expect: {id: /shop/app, dependencies: [/db, /shop/cache]}
patterns:
  given: {constraints: [[rack, LIKE, "r[1-3]"], ["@region", UNLIKE, eu.*]]}
  expect: {constraints/1/1: UNLIKE}
health check defaults:
  given: {healthChecks: [{}, {protocol: TCP, path: /}, {protocol: MESOS_HTTP}, {protocol: MESOS_HTTPS}]}
  expect:
    healthChecks/0: {gracePeriodSeconds: 300, ignoreHttp1xx: false, intervalSeconds: 60, maxConsecutiveFailures: 3, portIndex: 0,
      protocol: HTTP, ipProtocol: IPv4, timeoutSeconds: 20, delaySeconds: 15}
    healthChecks/1/path: null
    healthChecks/2/ignoreHttp1xx: null
readiness defaults:
  given: {portDefinitions: [{name: http-api}], readinessChecks: [{}]}
  expect:
    readinessChecks/0: {name: readinessCheck, protocol: HTTP, path: /, portName: http-api, intervalSeconds: 30, timeoutSeconds: 10,
      httpStatusCodesForReady: [200], preserveLastResponse: false}
check defaults:
  given: {check: {tcp: {port: 80}}}
  expect: {check: {tcp: {port: 80}, intervalSeconds: 60, timeoutSeconds: 20, delaySeconds: 15}}
resident defaults:
  given: {role: shop, container: {type: MESOS, volumes: [{containerPath: data, persistent: {size: 10}}]}}
  expect:
    container/volumes/0: {containerPath: data, persistent: {type: root, size: 10, constraints: []}, mode: RW}
    residency/taskLostBehavior: WAIT_FOREVER
    unreachableStrategy: disabled
    upgradeStrategy: {maximumOverCapacity: 0.0, minimumHealthCapacity: 0.5}
single instance:
  given: {labels: {MARATHON_SINGLE_INSTANCE_APP: "true"}}
  expect: {upgradeStrategy: {maximumOverCapacity: 0.0, minimumHealthCapacity: 0.0}}
short forms of Mezzo:
  given: {mezzo: {routes: [Web.Localhost], progressDeadline: 5m, instances: every}}
  expect: {mezzo: {routes: [{host: web.localhost, portIndex: 0}], progressDeadline: 300, instances: every}}
job:
  given: {mezzo: {job: {timeout: 1h, schedule: {cron: "@daily"}}}}
  expect:
    instances: 0
    portDefinitions: []
    mezzo/job: {completions: 1, parallelism: 1, retries: 0, timeout: 3600, schedule: {cron: "@daily", timeZone: UTC, overlap: forbid, suspended: false}}

update keeps other fields:
  given: {resourceLimits: {cpus: 2}, executorResources: {}, env: {A: a}, user: me, mezzo: {canary: 1}}
  update: {env: {B: b}, user: null}
  expect: {resourceLimits/cpus: 2.0, executorResources/mem: 32.0, env: {B: b}, user: me, mezzo/canary: 1}
update keeps service ports:
  given: {ports: [10001, 10002]}
  update: {ports: [0, 10001, 0]}
  expect: {portDefinitions/0/port: 10002, portDefinitions/2/port: 0}
update in old notation:
  given: {fetch: [{uri: a}]}
  update: {uris: [b], container: {docker: {image: nginx, network: BRIDGE}}}
  expect: {fetch/0/uri: b, networks: [{mode: container/bridge}], portDefinitions: null}

# Unusual values that Marathon 1.10 accepts
root directory and sandbox as volumes:
  given: {container: {docker: {image: a}, volumes: [{containerPath: /host, hostPath: /}, {containerPath: /app, hostPath: ./}]}}
  expect: {container/volumes/0/hostPath: /}
empty user:
  given: {user: ""}
  expect: {user: null}
check with port and index:
  given: {healthChecks: [{port: 80, portIndex: 0, ipProtocol: ipv4}], check: {http: {scheme: HTTPS}}}
  expect: {healthChecks/0/port: 80, healthChecks/0/ipProtocol: IPv4}
pod with empty roles and a shrinking delay:
  given: {cmd: null, containers: [{name: a, image: {id: a}}], scheduling: {placement: {acceptedResourceRoles: []}, backoff: {backoffFactor: 0}}}
  expect: {acceptedResourceRoles: null, backoffFactor: 1.0}
pod on a bridge with an application protocol and no container port:
  given: {cmd: null, networks: [{mode: container/bridge}], containers: [{name: a, image: {id: a}, endpoints: [{name: a, protocol: [http, UDP]}]}]}
  expect: {containers/0/endpoints/0: {name: a, hostPort: 0, protocol: [tcp, udp]}}
pod with a relative host path:
  given: {cmd: null, volumes: [{name: a, host: data}], containers: [{name: a, image: {id: a}, volumeMounts: [{name: a, mountPath: /a}]}]}
  expect: {volumes/0/host: data}
