# Kinto, a store for JSON documents. A one-off service migrates the database, which only the back network reaches.
x-kinto: &kinto
  image: ${REGISTRY}/kinto
  environment:
    KINTO_STORAGE_URL: &database postgresql+psycopg2://postgres:${DB_PASSWORD:?}@db/postgres
    KINTO_PERMISSION_URL: *database
  volumes:
    - ./config:/etc/kinto:ro

services:
  web:
    <<: *kinto
    restart: unless-stopped
    init: true
    ports:
      - "127.0.0.1:8888:8888"
    networks: [front, back]
    depends_on:
      migrate:
        condition: service_completed_successfully
    healthcheck:
      test: wget -qO- http://127.0.0.1:8888/v1/__heartbeat__
      interval: 5s
      start_period: 1m

  migrate:
    <<: *kinto
    command: kinto migrate
    restart: on-failure
    networks: [back]
    depends_on:
      db:
        condition: service_healthy

  # The data is in the image's VOLUME.
  db:
    image: ${REGISTRY}/postgres
    restart: unless-stopped
    shm_size: 128mb
    environment:
      POSTGRES_INITDB_ARGS: --encoding=UTF8
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    networks: [back]
    healthcheck:
      test: ["CMD-SHELL", "pg_isready --host 127.0.0.1 --username postgres"]
      interval: 5s
      retries: 20

networks:
  front:
  back:
    internal: true

secrets:
  db_password:
    environment: DB_PASSWORD
