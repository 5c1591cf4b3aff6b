name: ignored
include: [../shared/compose.yaml]
volumes: {logs: }
configs: {settings: {file: db.conf}}
services:
  db:
    image: db:$OUTER-$INNER
    environment: [INNER]
    configs: [settings]
    volumes: ["./data:/data", "logs:/logs"]
