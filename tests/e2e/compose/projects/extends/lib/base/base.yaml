services:
  base:
    image: app:$FROM_SHELL
    env_file: base.env
    environment: {ROLE: none, KEPT: 1}
    volumes: [{type: bind, source: ../../data, target: /data}]
