# A Python app that asks a Go app. The tests generate `assets`, which is too large for a definition.
name: store

services:
  web:
    build: web
    volumes: ["./assets:/assets:ro"]
    depends_on: [api]

  api:
    build:
      context: api
      args: {LANGUAGE: Go}
