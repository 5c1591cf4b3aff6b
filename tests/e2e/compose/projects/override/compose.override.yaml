services:
  web:
    image: web:2
    entrypoint: /start
    command: serve --new
    user:
    environment: [CHANGED=2, ADDED=$$2, FROM_SHELL]
    labels: {changed: 2}
    ports: ["8002:82", "8000:80"]
    volumes: [/cache, {type: bind, source: ./new, target: /files}]
    secrets: [{source: second, target: /run/secrets/first}]
    tmpfs: ["/run:size=1m", /tmp]
    cap_add: [CHOWN, KILL]
    extra_hosts: [b.example=192.0.2.2]
    ulimits: {nofile: {soft: 512, hard: 512}}
    logging: {driver: local}
    healthcheck: {test: [CMD, /new]}
    networks: {back: {aliases: [site]}}
    depends_on: {db: {condition: service_healthy}, cache: {condition: service_started}}
  db:
