services:
  backup: {image: "backup:$INNER", volumes: ["./backups:/backups"]}
