name: second
services:
  web:
    image: web:$TAG
    volumes: !override ["./uploads:/uploads"]
    environment: {DEBUG: !reset null}
    depends_on: {debugger: !reset null}
  db: {ports: !reset []}
  debugger: !reset null
---
services:
  web: {ports: !override ["9000:80"]}
