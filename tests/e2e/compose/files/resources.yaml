services:
  short: {image: app, cpus: 1.5, mem_limit: 1.5g, mem_reservation: 100000000, scale: 2}
  long:
    image: app
    deploy:
      resources:
        limits: {cpus: "0.50", memory: 512M}
        reservations:
          cpus: "0.25"
          memory: 20480kb
          devices: [{driver: nvidia, count: 2, capabilities: [gpu]}]
