services:
  a:
    image: app
    volumes:
      - {type: volume, source: data, target: /data, volume: {nocopy: true, subpath: db}}
      - {type: volume, source: old, target: /old}
      - {type: volume, target: /cache}
      - {type: bind, source: local/conf, target: /conf, read_only: true}
      - {type: bind, source: /srv/media, target: /media, bind: {propagation: rslave}}
      - {type: tmpfs, target: /run, tmpfs: {size: 10m, mode: 01777}}
volumes: {data: {}, old: {external: true}}
