# Gitea, with its repositories and its database in directories beside this file.
version: "3"

networks:
  gitea:
    external: false

services:
  server:
    image: ${REGISTRY}/gitea
    container_name: gitea
    environment:
      - GITEA__database__DB_TYPE=postgres
      - GITEA__database__HOST=db:5432
      - GITEA__database__NAME=postgres
      - GITEA__database__USER=postgres
      - GITEA__database__PASSWD=${DB_PASSWORD:?}
      - GITEA__security__INSTALL_LOCK=true
    restart: always
    networks:
      - gitea
    volumes:
      - ./gitea:/data
      - /etc/timezone:/etc/timezone:ro
      - /etc/localtime:/etc/localtime:ro
    ports:
      - "3000:3000"
      - "222:22"
    depends_on:
      - db

  db:
    image: ${REGISTRY}/postgres
    restart: always
    environment:
      - POSTGRES_PASSWORD=${DB_PASSWORD:?}
    networks:
      - gitea
    volumes:
      - ./postgres:/var/lib/postgresql/data
