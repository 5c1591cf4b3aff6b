services:
  My_Web: {image: app, networks: [front, back], container_name: web1}
  db:
    image: db
    hostname: primary
    networks:
      back: {aliases: [postgres]}
      default:
  host: {image: app, network_mode: host}
  none: {image: app, network_mode: none}
networks:
  front: {driver: overlay, attachable: true}
  back: {internal: true}
