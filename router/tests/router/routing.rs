//! Paths, redirects, challenges, trusted proxies, and the records of requests.

use std::io::{BufRead, BufReader};
use std::time::Duration;

use mezzo_router::{AccessLog, Challenges, Config, Limits, Route};
use serde_json::Value;

use crate::fixture::*;
use crate::transparency::{FIRST_CHUNK, REFUSAL};
use crate::{GET, OK, SHORT};

fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: web:81\r\n{headers}\r\n")
}

fn https() -> Route {
    Route { requires_tls: true, ..Route::default() }
}

fn behind_proxy() -> Config {
    Config { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..Config::default() }
}

#[tokio::test]
async fn longest_prefix_of_whole_segments_wins() {
    let (router, address) = start(Limits::default());
    set(&router, "web/api", [""; 0]);
    router.set(&key("web/api/v2/"), &https()).unwrap();

    router
        .set(&key("web/api"), &Route { backends: vec!["no-port".into()], ..https() })
        .unwrap_err();
    for invalid in ["web/a/../b", "web/a//b", "web/%61", "web/a?b", "web:80", "/a"] {
        router.set(&key(invalid), &https()).unwrap_err();
    }

    for (path, status) in [
        ("/", 404),
        ("/apis", 404),
        ("/API", 404),
        ("/api?/../v2", 503),
        ("/api/v22", 503),
        ("/api/v2/x", 308),
        ("/%61pi//v2;x", 308),
        ("//api/admin", 400),
        ("/api/%2e%2e/x", 400),
    ] {
        assert_eq!(Wire::open(address, &get(path, "")).await.status().await, status, "{path}");
    }
}

#[tokio::test]
async fn refuses_dot_segments_only_while_the_host_has_a_path_route() {
    let (router, address) = start(Limits::default());
    set(&router, "other/api", [""; 0]);

    for path in ["/bucket/./a", "/files/docs%2f..%2fa/raw"] {
        let backend = new_backend(&router).await;
        for route in ["web/api", "web/api", "web/admin"] {
            set(&router, route, [""; 0]);
        }

        // An update, or a repeated removal, must not change the count of the routes.
        router.remove(&key("web/api"));
        router.remove(&key("web/api"));
        assert_eq!(Wire::open(address, &get(path, "")).await.status().await, 400, "{path}");

        router.remove(&key("web/admin"));
        let _client = Wire::open(address, &get(path, "")).await;
        let (_, head) = answer(&backend, OK).await;
        assert!(head.starts_with(&format!("get {path} http/1.1")), "{head}");
    }
}

#[tokio::test]
async fn redirects_everything_but_known_challenges() {
    let challenges = Challenges::new(|host, token| {
        Box::pin(std::future::ready((token == "known").then(|| format!("proof of {host}"))))
    });
    let (router, address) = start_with(Config {
        challenges: Some(challenges),
        https_port: Some(8443),
        ..Config::default()
    });
    router.set(&key("web"), &https()).unwrap();

    let mut client = Wire::open(address, &get("/.well-known/acme-challenge/known", "")).await;
    client.until("proof of web").await.unwrap();

    client.send(&get("/.well-known/acme-challenge/a?b", "X-Forwarded-Proto: https\r\n")).await;
    let head = client.head().await.unwrap();
    assert!(head.contains("location: https://web:8443/.well-known/acme-challenge/a?b\r"), "{head}");
    assert!(head.contains("cache-control: no-store"), "{head}");
}

#[tokio::test]
async fn trusted_proxy_decides_about_the_redirect() {
    let (router, address) = start_with(Config { https_port: Some(8443), ..behind_proxy() });
    let backend = new_route(&router, key("web"), https()).await;

    let mut plain = Wire::open(address, &get("/", "X-Forwarded-Proto: http\r\n")).await;
    assert!(plain.head().await.unwrap().contains("location: https://web/\r"));

    for proof in ["X-Forwarded-Proto: https", "Forwarded: by=a;proto=https"] {
        let headers = format!(
            "{proof}\r\nConnection: x-forwarded-for\r\nX-Forwarded-For: 192.0.2.1\r\nX_Real_IP: forged\r\n"
        );
        let _client = Wire::open(address, &get("/", &headers)).await;
        let (_, head) = answer(&backend, OK).await;
        assert!(
            head.contains("proto: https") && head.contains("for: 192.0.2.1, 127.0.0.1"),
            "{head}"
        );
        assert!(!head.contains("forged"), "{head}");
    }
}

#[tokio::test]
async fn trusted_proxy_may_use_all_connections() {
    let (_router, address) = start_with(Config {
        limits: Limits { connections: 2, ..Limits::default() },
        ..behind_proxy()
    });
    let first = Wire::open(address, "").await;
    let mut second = Wire::open(address, GET).await;
    let mut waiting = Wire::open(address, GET).await;
    assert_eq!(second.status().await, 404);
    drop(first);
    assert_eq!(waiting.status().await, 404);
}

#[tokio::test]
async fn timeout_of_route_overrides_the_limits() {
    let (router, address) = start(Limits { response: SHORT, idle: SHORT, ..Limits::default() });
    let route = |timeout| Route { timeout: Some(timeout), ..Route::default() };
    let backend = new_route(&router, key("web"), route(Duration::MAX)).await;
    let _silent = new_route(&router, key("web/silent"), route(2 * SHORT)).await;
    let mut client = Wire::open(address, GET).await;
    let (mut server, _) = answer(&backend, "").await;
    for part in [FIRST_CHUNK, "0\r\n\r\n"] {
        assert_eq!(Wire::open(address, &get("/silent", "")).await.status().await, 504);
        server.send(part).await;
    }
    client.until("first\r\n0\r\n").await.unwrap();
}

#[tokio::test]
async fn counts_and_logs_requests() {
    let (log, output) = std::io::pipe().unwrap();
    let (router, address) =
        start_with(Config { access_log: AccessLog::new(output).ok(), ..behind_proxy() });
    set(&router, "unused", [""; 0]);

    let mut client = Wire::open(address, "").await;
    for (response, end) in [(REFUSAL, "refused"), (FIRST_CHUNK, "first")] {
        let backend = new_backend(&router).await;
        client.send(&get("/a?secret", "X-Forwarded-For: 10.0.0.1, 192.0.2.1\r\n")).await;
        let (mut server, _) = answer(&backend, "").await;
        assert_eq!(router.statistics()[0].1.in_flight, 1);
        server.send(response).await;
        client.until(end).await.unwrap();
    }

    client.rest().await.unwrap();
    drop(client);
    router.drain().await;

    let [(_, counts)] = router.statistics().try_into().unwrap();
    assert_eq!((counts.requests, counts.in_flight, counts.errors), (2, 0, 1));
    assert_eq!((counts.responses, counts.latency.iter().sum()), ([0, 1, 0, 1, 0], 2_u64));

    let line: Value = BufReader::new(log).lines().next().unwrap().unwrap().parse().unwrap();
    assert_eq!(["client", "route", "path"].map(|name| &line[name]), ["192.0.2.1", "web", "/a"]);
    assert_eq!([&line["status"], &line["bytes"]], [413, 7]);
}
