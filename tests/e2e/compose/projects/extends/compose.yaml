services:
  worker:
    extends: web
    command: work
    ports: !reset []
  web:
    extends: {file: lib/services.yaml, service: app}
    environment: [ROLE=web]
    volumes: ["./own:/own"]
    depends_on: [db]
  db: {image: db}
