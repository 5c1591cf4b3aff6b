services:
  short:
    image: app
    dns: 192.0.2.1
    tmpfs: /run
    extra_hosts: ["a:192.0.2.2", "b=::1", "c:host-gateway"]
    ulimits: {nproc: 100, memlock: -1}
    devices: [/dev/fuse]
    shm_size: 1gb
    stop_signal: SIGINT
    stop_grace_period: 1m30s
  long:
    image: app
    dns: [192.0.2.1, 192.0.2.3]
    extra_hosts: {a: 192.0.2.2}
    ulimits: {nofile: {soft: 1024, hard: 4096}}
    cap_add: [NET_ADMIN]
    cap_drop: [ALL]
    group_add: [44, mail]
    security_opt: ["no-new-privileges:true"]
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    init: true
    tty: true
    privileged: false
