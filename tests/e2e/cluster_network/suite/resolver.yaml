name: shop
services:
  search.index:
    image: BUSYBOX
    command: [sh, -c, "echo found >index.html; exec httpd -f -p 80"]
    networks: {default: {aliases: [api.example.com]}}
    x-mezzo: {constraints: [[hostname, IS, FAR]]}
  proxy:
    image: NGINX
    command: [nginx, -c, /etc/proxy.conf, -g, "daemon off;"]
    links: ["search.index:finder"]
    configs: [{source: proxy, target: /etc/proxy.conf}]
    x-mezzo: {constraints: [[hostname, IS, NEAR]]}
configs:
  proxy:
    content: |
      user nginx;
      pid /tmp/nginx.pid;
      events {}
      http {
          resolver 127.0.0.11;
          server {
              listen 80;
              # nginx resolves a variable for each request, and appends no search domain.
              location / { proxy_pass http://$$arg_to/index.html; }
          }
      }
