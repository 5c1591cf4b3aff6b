volumes: {data: }
networks: {back: }
secrets: {first: {environment: FROM_SHELL}, second: {environment: OVERRIDDEN}}
services:
  web:
    image: web:1
    entrypoint: [/start, --old]
    command: [serve, --old]
    user: www
    environment: {KEPT: 1, CHANGED: 1, FROM_SHELL: file}
    labels: [kept=1, changed=1]
    ports: ["8000:80", "8001:81"]
    volumes: ["./old:/files", "data:/data"]
    secrets: [first]
    tmpfs: /run:size=2m
    cap_add: [CHOWN]
    extra_hosts: {a.example: 192.0.2.1}
    ulimits: {nofile: {soft: 1024, hard: 2048}}
    logging: {driver: json-file, options: {max-size: 1m}}
    healthcheck: {test: [CMD, /old], retries: 5}
    networks: [back]
    depends_on: [db]
  db: {image: db, healthcheck: {test: /ready}}
  cache: {image: cache}
