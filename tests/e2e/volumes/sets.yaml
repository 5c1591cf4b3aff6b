# One set: `writer` shares a socket with `db`, and a directory with `reader`.
name: ${PROJECT:-shop}

x-client: &client
  image: ${IMAGE}
  command: [sleep, "100000"]
  environment: {RELEASE: "${RELEASE:-1}"}
  init: true
  stop_signal: SIGTERM
  x-mezzo: {temporary: [/var/lib/postgresql/data]}

services:
  db:
    image: ${IMAGE}
    environment: {RELEASE: "${RELEASE:-1}"}
    volumes: ["pgdata:/var/lib/postgresql/data", "socket:/var/run/postgresql"]
    healthcheck: {test: pg_isready --username postgres, interval: 1s, retries: 120}

  writer:
    <<: *client
    volumes: ["files:/files", "socket:/var/run/postgresql"]

  reader:
    <<: *client
    volumes: ["files:/files:ro"]

volumes:
  # In Docker, all projects with this file would share the database.
  pgdata: {name: shop_pgdata}
  socket:
  files:
