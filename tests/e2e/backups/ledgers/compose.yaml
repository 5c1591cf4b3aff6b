# Three writers that check their sums when they start. The volume `shared` makes them one set.
name: books

x-ledger: &ledger
  image: ${LEDGERS_IMAGE}
  init: true
  mem_limit: 64m

services:
  ring:
    <<: *ledger
    command: ring /data/ring /shared/position
    volumes: ["ring:/data", "shared:/shared"]

  sqlite:
    <<: *ledger
    command: sh /bin/sqlite.sh
    user: app
    volumes: ["sqlite:/data", "shared:/shared:ro"]

  postgres:
    profiles: [postgres]
    image: ${POSTGRES_IMAGE:-postgres}
    command: [sh, -c, "sh /pgbench.sh & exec entrypoint postgres"]
    environment: {PGUSER: postgres, POSTGRES_INITDB_ARGS: --wal-segsize=1}
    volumes: ["postgres:/var/lib/postgresql/data", "shared:/shared:ro", "./pgbench.sh:/pgbench.sh:ro"]
    healthcheck: {test: pg_isready, interval: 2s, retries: 60}
    mem_limit: 256m

volumes:
  ring:
  sqlite:
  postgres:
  shared:
