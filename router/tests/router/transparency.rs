//! The client gets the app's status and body, however early either side answers or closes.

use mezzo_router::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::fixture::*;
use crate::{GET, OK, SHORT, tls};

pub const REFUSAL: &str = "HTTP/1.1 413 Too Large\r\nContent-Length: 7\r\n\r\nrefused";
pub const FIRST_CHUNK: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n";
const EXPECT: &str =
    "POST / HTTP/1.1\r\nHost: web\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n";
const OLD_GET: &str = "GET / HTTP/1.0\r\nHost: web\r\nConnection: keep-alive\r\n\r\n";

/// Runs a case without and with TLS, after the client has sent `request`.
async fn check(request: &str, case: impl AsyncFn(Wire, TcpListener)) {
    let (router, address) = start(Limits::default());
    for mut client in [Wire::open(address, "").await, tls::open(&router, "http/1.1").await] {
        let backend = new_backend(&router).await;
        client.send(request).await;
        case(client, backend).await;
    }
}

#[tokio::test]
async fn early_answer_survives_the_backends_reset() {
    check("", async |mut client, backend| {
        let request = post(1 << 20) + &"x".repeat(1 << 20);
        for _ in 0..20 {
            tokio::join!(client.send(&request), async { drop(answer(&backend, REFUSAL).await) });
            assert_eq!(client.status().await, 413);
            client.until("refused").await.unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn client_finishes_upload_that_the_backend_never_reads() {
    check(&post(LARGE), async |mut client, backend| {
        let _server = answer(&backend, REFUSAL).await;
        client.send(&"x".repeat(LARGE)).await;
        assert_eq!(client.status().await, 413);
    })
    .await;
}

#[tokio::test]
async fn refusal_of_large_headers_reaches_client_that_still_sends() {
    check("GET / HTTP/1.1\r\nCookie: ", async |mut client, _| {
        client.send(&"x".repeat(LARGE)).await;
        assert_eq!(client.status().await, 431);
    })
    .await;
}

#[tokio::test]
async fn backend_gets_the_body_after_accepting_early() {
    check(&post(4), async |mut client, backend| {
        let (mut server, _) = answer(&backend, OK).await;
        assert_eq!(client.status().await, 204);
        client.send("body").await;
        server.until("body").await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn backend_can_refuse_before_100_continue() {
    check(EXPECT, async |mut client, backend| {
        assert!(answer(&backend, REFUSAL).await.1.contains("expect: 100-continue"));
        let head = client.head().await.unwrap();
        assert!(head.starts_with("http/1.1 413") && head.contains("connection: close"), "{head}");
        assert_eq!(client.rest().await.unwrap(), "refused");
    })
    .await;
}

#[tokio::test]
async fn client_continues_if_the_backend_agrees_or_ignores_expect() {
    for interim in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
        check(EXPECT, async |mut client, backend| {
            let (mut server, _) = answer(&backend, interim).await;
            assert_eq!(client.status().await, 100);
            client.send("body").await;
            server.until("body").await.unwrap();
            server.send(OK).await;
            assert_eq!(client.status().await, 204);
        })
        .await;
    }
}

#[tokio::test]
async fn half_close_reaches_the_backend_which_can_still_answer() {
    check(GET, async |mut client, backend| {
        client.0.shutdown().await.unwrap();
        let (mut server, _) = answer(&backend, "").await;
        assert_eq!(server.rest().await.unwrap(), "");
        server.send(REFUSAL).await;
        assert!(client.rest().await.unwrap().ends_with("refused"));
    })
    .await;
}

#[tokio::test]
async fn body_may_end_by_close() {
    check(GET, async |mut client, backend| {
        answer(&backend, "HTTP/1.0 200 OK\r\n\r\nbody").await;
        client.until("body\r\n0\r\n\r\n").await.unwrap();
        client.send(OLD_GET).await;
        answer(&backend, &format!("{FIRST_CHUNK}0\r\n\r\n")).await;
        assert!(!client.head().await.unwrap().contains("keep-alive"));
        assert_eq!(client.rest().await.unwrap(), "first");
    })
    .await;
}

#[tokio::test]
async fn bodies_flow_in_both_directions_at_once() {
    check(&post(LARGE), async |client, backend| {
        let (server, _) =
            answer(&backend, &format!("HTTP/1.1 200 OK\r\nContent-Length: {LARGE}\r\n\r\n")).await;
        let (mut input, mut output) = tokio::io::split(server.0);
        tokio::spawn(async move { tokio::io::copy(&mut input, &mut output).await });

        let (input, output) = tokio::io::split(client.0);
        let mut sender = Wire::new(tokio::io::join(tokio::io::empty(), output));
        let mut receiver = Wire::new(tokio::io::join(input, tokio::io::sink()));
        assert_eq!(receiver.status().await, 200);

        let body = "01234".repeat(LARGE / 5);
        let mut echo = vec![0; LARGE];
        tokio::join!(sender.send(&body), soon(receiver.0.read_exact(&mut echo))).1.unwrap();
        assert!(echo == body.as_bytes());
    })
    .await;
}

#[tokio::test]
async fn pipelined_responses_without_body_keep_both_connections() {
    check(&(GET.replace("GET", "HEAD") + &GET.repeat(3)), async |mut client, backend| {
        let (mut server, _) =
            answer(&backend, "HTTP/1.1 200 OK\r\nContent-Length: 7\r\n\r\n").await;
        assert!(client.head().await.unwrap().contains("content-length: 7"));
        for status in [304, 204, 200] {
            server.head().await.unwrap();
            server.send(&format!("HTTP/1.1 {status} X\r\nContent-Length: 7\r\n\r\n")).await;
            assert_eq!(client.status().await, status);
        }
    })
    .await;
}

#[tokio::test]
async fn post_avoids_pooled_connection_that_the_backend_has_closed() {
    check("", async |mut client, backend| {
        for _ in 0..20 {
            client.send(&post(0)).await;
            let _server = answer(&backend, OK).await;
            assert_eq!(client.status().await, 204);
        }
    })
    .await;
}

#[tokio::test]
async fn truncated_response_arrives_but_does_not_look_complete() {
    check(GET, async |mut client, backend| {
        answer(&backend, FIRST_CHUNK).await;
        client.until("first").await.unwrap();
        assert_eq!(client.until("0").await, None);
    })
    .await;
    check(OLD_GET, async |mut client, backend| {
        answer(&backend, FIRST_CHUNK).await;
        client.rest().await.unwrap_err();
    })
    .await;
}

#[tokio::test]
async fn truncated_upload_does_not_look_complete() {
    let request = "PUT / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n";
    check(request, async |client, backend| {
        let (mut server, _) = answer(&backend, "").await;
        drop(client);
        assert_eq!(server.until("0").await, None);
    })
    .await;
}

#[tokio::test]
async fn pause_that_frees_the_buffers_loses_no_input() {
    check("P", async |mut client, backend| {
        for part in ["UT /slow HT", "TP/1.1\r\nHost: web\r\n\r\n"] {
            tokio::time::sleep(SHORT).await;
            client.send(part).await;
        }
        assert!(answer(&backend, OK).await.1.starts_with("put /slow http/1.1"));
    })
    .await;
}
