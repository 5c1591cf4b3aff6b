services:
  app:
    extends: {file: base/base.yaml, service: base}
    command: [serve]
    ports: ["8000:80"]
    volumes: ["./uploads:/uploads"]
  unused: {image: unused}
