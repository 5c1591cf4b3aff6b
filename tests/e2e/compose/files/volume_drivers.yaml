services:
  a: {image: app, volumes: ["uploads:/uploads", "named:/named", "plain:/plain"]}
  b: {image: app, volumes: ["uploads:/uploads:ro"]}
volumes:
  uploads: {driver: rclone, driver_opts: {remote: "s3:uploads", retries: 3}}
  named: {driver: rclone, name: other-name}
  plain: {driver: local, driver_opts: {type: "$EMPTY"}}
