//! A developer publishes the services of Compose files on a joined cluster.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, Reply, Visitors, http_request, retry};
use serde_json::Value;

use crate::compose::checkout::Checkout;
use crate::enrollment::assert_contains;
use crate::https::pebble::Pebble;
use crate::https::{HOST, words};

const ROUTE: &str = "--route=web=https://shop.example.org";

/// Only the image names the port of `web`, which listens late, and stops before its successor
/// starts. `db` is healthy, but never listens.
const SITE: &str = r#"
volumes: {data: }
services:
  web:
    <<: *base
    image: $SERVER
    command: sh -c 'echo $VERSION >/data/index.html; sleep 3; exec httpd -f -h /data'
    volumes: ["data:/data"]
  db:
    <<: *base
    ports: ["5432:5432", "5353:53/udp"]
    healthcheck: {test: "true", interval: 1s}
    x-mezzo: {minHealthyTime: 0, progressDeadline: 15}
"#;

/// No process listens on the first port.
const WITH_PORTS: &str = r#"
services:
  web:
    <<: *base
    command: httpd -f -h /srv
    ports: ["20000:9229", "20001:80"]
"#;

/// The server listens on port 80.
const WITH_WRONG_PORT: &str = r#"
services:
  web:
    <<: *base
    command: httpd -f -h /srv
    expose: [8080]
    x-mezzo: {routes: [web.test], progressDeadline: 20}
"#;

const WITH_PROXY: &str = r#"
services:
  web:
    <<: *base
    image: $CADDY
    command: caddy run --config /conf/Caddyfile
    mem_limit: 256m
    ports: ["80:80", "443:443"]
    volumes: ["./conf:/conf:ro"]
"#;

const CADDYFILE: &str = "{
    admin off
    storage file_system /tmp/caddy
}
shop.example.org {
    tls {
        issuer acme {
            dir DIRECTORY
            trusted_roots /conf/authority.pem
            disable_tlsalpn_challenge
        }
    }
    respond served-by-caddy
}
";

fn get(client: &Machine, address: &str, host: &str) -> Result<Reply> {
    client.host().run(|| http_request(address, host, "GET", "/", ""))
}

#[test]
fn route_gets_a_certificate_and_loses_no_request_in_an_update() -> Result<()> {
    Checkout::with(SITE, |shop| {
        let image = shop.registry.push_busybox("server", "", &["--config.exposedports=80/tcp"])?;
        shop.laptop.set_variable("SERVER", &image);
        shop.laptop.set_variable("VERSION", "first");
        let pebble = Pebble::start(shop.cluster.machine()?, 3600)?;
        let router = shop.cluster.first.router_address();
        assert_contains(&shop.apply(&[ROUTE]).unwrap_err().to_string(), "ACME is off");

        pebble.point_to(HOST, &shop.cluster.first)?;
        shop.cluster.first.run(&words(&pebble.command))?;
        let printed = shop.apply(&[ROUTE])?;
        assert_contains(&printed, "private: db:5432, db:53/udp;");
        assert_contains(&printed, "/shop/web answers at https://shop.example.org");
        assert_contains(&pebble.visit(HOST, &shop.cluster.first)?, "first");

        assert_contains(&shop.apply(&["--route=web"]).unwrap_err().to_string(), "needs a URL");
        shop.cluster.first.run(&words("cluster router --domain apps.test"))?;
        assert_contains(&shop.apply(&["--route=web"])?, "without a restart");

        let host = "web.shop.apps.test";
        let visitors = Visitors::start(&shop.laptop, vec![router.clone()], host, "/")?;
        shop.laptop.set_variable("VERSION", "second");
        shop.apply(&[])?;
        visitors.check_no_failure()?;
        assert_contains(&pebble.visit(HOST, &shop.cluster.first)?, "second");

        let error = shop.apply(&["--route=db", "--route-rm=web"]).unwrap_err().to_string();
        assert_contains(&error, "no instance accepts connections on its port 5432");
        assert_eq!(get(&shop.laptop, &router, host)?.status, 404);

        // No client has tried the route.
        retry("the warning about the route", || {
            let explanation = shop.laptop.run(&words("app explain /shop/db"))?;
            ensure!(explanation.contains("make /shop/db listen on its port"), "{explanation}");
            Ok(())
        })
    })
}

#[test]
fn wait_names_the_wrong_port_of_an_app() -> Result<()> {
    Checkout::with(WITH_PORTS, |shop| {
        let image = shop.registry.push_busybox("server", "mkdir srv", &[])?;
        let output = shop.laptop.mezzo(&words(&format!(
            "app create web --image {image} -p 8080 --route web.test --progress-deadline 20s \
             --wait -- httpd -f -h /srv"
        )))?;

        let printed = String::from_utf8(output.stderr)?;
        assert_contains(&printed, "waiting for the program to listen on 0.0.0.0:8080");
        assert_contains(&printed, "accepts no connections on its port 8080");
        Ok(())
    })
}

#[test]
fn service_with_a_wrong_port_is_not_ready_and_no_fault_of_the_routers() -> Result<()> {
    Checkout::with(WITH_WRONG_PORT, |shop| {
        let error = shop.apply(&[]).unwrap_err().to_string();
        assert_contains(&error, "waiting for the program to listen on 0.0.0.0:8080");

        let reply = get(&shop.laptop, &shop.cluster.first.router_address(), "web.test")?;
        assert_eq!(reply.status, 503);
        assert_contains(&reply.body, "its instances accept no connections");

        let overview: Value = serde_json::from_str(&shop.laptop.run(&words("routes -o json"))?)?;
        let route = &overview["routes"][0];
        assert!(route["backends"][0].is_string() && route["ready"] == 0, "{route}");

        let report = String::from_utf8(shop.cluster.first.mezzo(&["status"])?.stdout)?;
        assert!(report.contains("/shop/web") && !report.contains("cannot connect"), "{report}");
        Ok(())
    })
}

#[test]
fn allowed_ports_go_to_the_first_project_and_work_independently() -> Result<()> {
    Checkout::with(WITH_PORTS, |shop| {
        let admin = &shop.cluster.first;
        admin.run(&words("cluster router --tcp-ports 20000-20001"))?;
        assert!(!shop.apply(&[])?.contains("private:"));
        assert_eq!(get(&shop.laptop, &format!("{}:20001", admin.ip()), "web")?.status, 200);

        assert_contains(&shop.apply(&["--group=staging"])?, "private: web:9229, web:80;");
        Ok(())
    })
}

#[test]
fn caddy_gets_its_own_certificate_and_keeps_its_host() -> Result<()> {
    Checkout::with(WITH_PROXY, |shop| {
        let script = r"cp /usr/bin/caddy bin; cp --parents $(ldd bin/caddy | grep -o '/\S*') .";
        let image = shop.registry.push_busybox("caddy", script, &[])?;
        shop.laptop.set_variable("CADDY", &image);

        let pebble = Pebble::start(shop.cluster.machine()?, 3600)?;
        let rival = shop.cluster.add_user("bob", &["--role", "bank"])?;
        let first = &shop.cluster.first;
        pebble.point_to(HOST, first)?;
        first.run(&words(&pebble.command))?;
        shop.write("conf/Caddyfile", &CADDYFILE.replace("DIRECTORY", &pebble.directory_url()))?;
        shop.write("conf/authority.pem", &pebble.server_certificate()?)?;

        assert_contains(&shop.apply(&[ROUTE])?, "/shop/web answers at https://shop.example.org");
        let page = retry("Caddy's certificate", || pebble.visit(HOST, first))?;
        assert_contains(&page, "served-by-caddy");
        assert_eq!(pebble.count("Added order"), 1);
        assert_eq!(get(&shop.laptop, &first.router_address(), HOST)?.status, 308);

        for scheme in ["tls", "https"] {
            let command = format!("app create web --route {scheme}://{HOST} -- sleep 1000");
            assert_contains(&rival.error_of(&words(&command))?, "belongs to another group");
        }
        Ok(())
    })
}
