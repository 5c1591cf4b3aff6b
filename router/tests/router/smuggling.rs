//! Messages whose end the router and a backend could see in different places.

use mezzo_router::Limits;

use crate::fixture::*;
use crate::transparency::REFUSAL;
use crate::{GET, OK};

#[tokio::test]
async fn refuses_ambiguous_framing() {
    let (router, address) = start(Limits::default());
    let _backend = new_backend(&router).await;
    for headers in [
        "Content-Length: 1\r\nContent-Length: 2",
        "Content-Length: +1",
        "Content-Length : 1",
        "Transfer-Encoding: xchunked",
        "Transfer-Encoding: gzip, chunked",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        "Transfer-Encoding:\r\n chunked",
        "X: 1\rContent-Length: 1",
        "Transfer-Encoding: chunked\r\n\r\n1;\nx",
        "Transfer-Encoding: chunked\r\n\r\n10000000000000001",
    ] {
        let request = format!("POST / HTTP/1.1\r\nHost: web\r\n{headers}\r\n\r\n0\r\n\r\n");
        assert_eq!(Wire::open(address, &request).await.status().await, 400, "{headers}");
    }
}

#[tokio::test]
async fn connection_header_cannot_remove_the_length() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let request = "GET / HTTP/1.1\r\nHost: web\r\nConnection: content-length\r\nContent-Length: 4\r\n\r\nbody";
    let _client = Wire::open(address, request).await;
    assert!(answer(&backend, OK).await.1.contains("content-length: 4"));
}

#[tokio::test]
async fn does_not_reuse_connection_that_may_be_out_of_step() {
    let (router, address) = start(Limits::default());
    let nested = post(GET.len()) + GET;
    for (request, response, status) in [
        (GET, &*OK.repeat(2), 204),
        (GET, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n", 502),
        (
            "GET / HTTP/1.1\r\nHost: web\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
            "HTTP/1.1 101 X\r\n\r\n",
            502,
        ),
        (&nested, REFUSAL, 413),
        (&nested, &REFUSAL.replace("413", "301"), 301),
        (&nested.replace("POST", "GET"), OK, 204),
    ] {
        let backend = new_backend(&router).await;
        let mut attacker = Wire::open(address, request).await;
        let _poisoned = answer(&backend, response).await;
        assert_eq!(attacker.status().await, status);

        let mut victim = Wire::open(address, &post(0)).await;
        answer(&backend, "HTTP/1.1 201 Created\r\n\r\n").await;
        assert_eq!(victim.status().await, 201);
    }
}

#[tokio::test]
async fn trailers_cannot_describe_the_client() {
    let (router, address) = start(Limits::default());
    let backend = new_backend(&router).await;
    let request = "PUT / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\nTrailer: X-Real-IP, Sum\r\n\r\n\
                   0\r\nX-Real-IP: forged\r\nSum: 1\r\n\r\n";
    let _client = Wire::open(address, request).await;
    assert_eq!(answer(&backend, "").await.0.head().await.unwrap(), "0\r\nsum: 1\r\n\r\n");
}

#[tokio::test]
async fn refuses_anything_but_a_port_beside_the_host() {
    let (router, address) = start(Limits::default());
    set(&router, "web", [""; 0]);

    for (host, status) in [
        ("web:65535", 503),
        ("web:", 503),
        ("[::1]:80", 404),
        ("web:evil.example", 400),
        ("web:+80", 400),
        ("web:65536", 400),
        ("web:80@web", 400),
        ("web@web", 400),
        ("[::1]evil.example", 400),
    ] {
        for request in [
            format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n"),
            format!("GET http://{host}/ HTTP/1.1\r\nHost: web\r\n\r\n"),
        ] {
            assert_eq!(Wire::open(address, &request).await.status().await, status, "{request}");
        }
    }
}

#[tokio::test]
async fn removes_headers_that_imitate_those_of_the_router() {
    let (router, address) = start(Limits::default());

    for (name, is_kept) in [
        ("Transfer_Encoding", false),
        ("Content.Length", false),
        ("X.Forwarded.For", false),
        ("X~Real_IP", false),
        ("Proxy", false),
        ("Api_Key", true),
    ] {
        let backend = new_backend(&router).await;
        let request = format!("GET / HTTP/1.1\r\nHost: web\r\n{name}: marker\r\n\r\n");
        let _client = Wire::open(address, &request).await;

        let (_, head) = answer(&backend, OK).await;
        assert_eq!(head.contains("marker"), is_kept, "{head}");
    }
}
