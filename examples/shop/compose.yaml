# A web shop: nginx serves the pages, a small Python app takes the orders, and PostgreSQL stores them.
#
#     DB_PASSWORD=sesame mezzo app apply -f examples/shop/compose.yaml --wait
#     curl -X POST 'shop.localhost:8088/orders?42'
#
# On a cluster, also set SHOP_HOST and SHOP_PROTOCOL=https. docs/apps/compose.md explains the keys.
name: shop

# The cluster builds this image once for both services, and again whenever a file in ./orders changes.
x-orders: &orders
  build: ./orders
  secrets: [db_password]
  mem_limit: 128m

services:
  web:
    image: ${WEB_IMAGE:-nginx:1.29-alpine}
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
      - ./site:/srv:ro
    expose: [80]
    depends_on:
      orders: {condition: service_healthy}
    healthcheck:
      test: [CMD, wget, -qO-, "http://127.0.0.1/health"]
      interval: 2s
    mem_limit: 64m
    deploy:
      replicas: 3
    x-mezzo:
      routes:
        - host: ${SHOP_HOST:-shop.localhost}
          protocol: ${SHOP_PROTOCOL:-http}
          # The name of a secret. Without it, the certificate comes from ACME.
          certificate: ${SHOP_CERTIFICATE:-}

  orders:
    <<: *orders
    depends_on:
      migrate: {condition: service_completed_successfully}
    deploy:
      replicas: 2
      # Only a service with a route starts its new instances first by default. This key also
      # chooses Swarm's rules, by which an unhealthy instance is replaced.
      update_config: {order: start-first}

  migrate:
    <<: *orders
    command: python migrate.py
    restart: "no"
    depends_on:
      db: {condition: service_healthy}

  db:
    image: ${DB_IMAGE:-postgres:17}
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck:
      test: pg_isready --host 127.0.0.1 --username postgres
      interval: 2s
      retries: 30
    # A limit alone keeps no room, and does not protect the database on a full machine.
    mem_reservation: 256m
    mem_limit: 256m
    x-mezzo:
      # A schedule such as "30 2 * * *". docs/apps/backups.md explains the storage that it needs.
      backup: ${DB_BACKUP:-}

volumes:
  data:
    x-mezzo:
      # A hard limit. Without it, the volume grows with its use.
      size: ${DB_SIZE:-}

secrets:
  db_password:
    environment: DB_PASSWORD
