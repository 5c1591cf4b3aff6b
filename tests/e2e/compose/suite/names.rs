//! The names by which services find each other.

use anyhow::Result;

use super::testbed::on_both;
use crate::comparisons::engine::build_image;

const FILE: &str = r#"
services:
  client:
    image: $REGISTRY/tools
    user: root
    volumes: ["./nginx.conf:/etc/nginx/nginx.conf:ro"]
    links: ["my_db:database"]
  web:
    <<: *base
    command: [serve web]
    networks: {default: {aliases: [www, api.example.com, a1, a2, a3, a4]}}
  my_db: {<<: *base, command: [serve my_db]}
  search.index: {<<: *base, command: [serve search], hostname: search.index}
  cache: {<<: *base, command: [serve cache], container_name: Shop_Cache, hostname: box}
  a-service-with-a-name-of-fifty-two-characters-in-all: {<<: *base, command: [serve long]}
  pair: {<<: *base, command: [serve pair], deploy: {replicas: 2}}
  stats:
    image: $REGISTRY/tools
    command:
      - perl
      - -MIO::Socket
      - -e
      - $$s = IO::Socket::INET->new(LocalPort => 8125, Proto => "udp");
        $$s->send("got $$_") while $$s->recv($$_, 99)
"#;

/// nginx has its own DNS client, which ignores `/etc/resolv.conf` and `/etc/hosts`.
const NGINX_CONF: &str = "
user shop;
pid /tmp/nginx.pid;
events {}
http {
    resolver 127.0.0.11;
    server {
        listen 80;
        location / { proxy_pass http://$host; }
    }
}
";

const UDP_CLIENT: &str = r#"timeout 5 perl -MIO::Socket -e '
    $s = IO::Socket::INET->new(PeerAddr => "stats:8125", Proto => "udp");
    $s->send("ping");
    $s->recv($_, 99);
    print'"#;

/// Each name, and the page of the service that has the name.
const NAMES: [(&str, &str); 17] = [
    ("web", "web"),
    ("WEB", "web"),
    ("www", "web"),
    ("a4", "web"),
    ("api.example.com", "web"),
    ("shop-web-1", "web"),
    ("web.shop_default", "web"),
    ("www.shop_default", "web"),
    ("shop-web-1.shop_default", "web"),
    ("my_db", "my_db"),
    ("database", "my_db"),
    ("search.index", "search"),
    ("Shop_Cache", "cache"),
    ("box", "cache"),
    ("a-service-with-a-name-of-fifty-two-characters-in-all", "long"),
    ("pair", "pair"),
    ("shop-pair-2", "pair"),
];

#[test]
fn all_names_of_a_service_lead_to_it_over_tcp_and_udp() -> Result<()> {
    on_both(FILE, |bed| {
        // This image has nginx and Perl.
        bed.registry.push_from(&build_image("shop"), "tools")?;
        bed.write("nginx.conf", NGINX_CONF)?;
        bed.up("--wait")?;

        for (name, page) in NAMES {
            let script = format!(
                "wget -qO- {name}
                 wget -qO- {name}.
                 wget -qO- --header 'Host: {name}' 127.0.0.1"
            );
            bed.expect_output("client", &script, &[page; 3].join(" "))?;
        }

        // `stats` has neither `ports` nor `expose`.
        bed.expect_output("client", UDP_CLIENT, "got ping")
    })
}
