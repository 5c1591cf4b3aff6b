services:
  a:
    image: app
    ports:
      - {target: 80, published: 8000, name: web, app_protocol: http}
      - {target: 81, published: "8001", mode: host}
      - {target: 53, published: 5353, protocol: udp}
      - {target: 82, published: 8002, host_ip: 127.0.0.1}
      - {target: 83}
