name: first
services:
  web:
    image: web
    ports: ["8000:80"]
    volumes: ["./source:/app"]
    environment: {DEBUG: 1, KEPT: 1}
    depends_on: [debugger, db]
  db: {image: db, ports: ["5432:5432"]}
  debugger: {image: debugger}
