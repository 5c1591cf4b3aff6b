version: "3.9"
name: my_project
x-other-tool: {any: key}
services:
  a:
    image: registry.example.org/${COMPOSE_PROJECT_NAME}
    build: {context: .}
    pull_policy: always
    x-other-tool: true
    labels: [a=1, b]
    deploy: {labels: {c: 3}}
