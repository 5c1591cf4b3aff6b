//! Tests of network checks on the real kernel. They need root to create network namespaces.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use mezzo_agent_container::{CheckOutcome, Probe, Tenant};
use nix::sched::{CloneFlags, unshare};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Checks, STARTS_AT_ONCE, Target, excuse_failure};
use crate::test_process::TestProcess;

/// A self-signed certificate that matches no host.
const CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBdTCCARugAwIBAgIUZyBwCoj9l0BoNkA3neeo0v6+t0wwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEdGFzazAgFw0yNjExMzAxNDAyMjFaGA8yMTI2MTEwNjE0MDIy
MVowDzENMAsGA1UEAwwEdGFzazBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABJlb
vYq5JV9x8YCwPGIO4/eZ0p/ZZtI6s5sgIMTeoi47zYbpFlnNURljLgK1NlTRMU62
kg6ZysM68BAfp/GMPfyjUzBRMB0GA1UdDgQWBBRaNO9Luu4vCTcMe0z80vUDka1U
VzAfBgNVHSMEGDAWgBRaNO9Luu4vCTcMe0z80vUDka1UVzAPBgNVHRMBAf8EBTAD
AQH/MAoGCCqGSM49BAMCA0gAMEUCIQCDGsWQgDDVSppyOvCfmxq0406A5c2AwU0f
KT0hosFgdQIgLRFb0Xq8FFs0kHkT34zauxereZn4OF9+FUg/9LJGX44=
-----END CERTIFICATE-----
";
const KEY: &str = "-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgbqe9okShN6tegqLI
o4/cV0uBkkBsQkQE/hkATy1/1sihRANCAASZW72KuSVfcfGAsDxiDuP3mdKf2WbS
OrObICDE3qIuO82G6RZZzVEZYy4CtTZU0TFOtpIOmcrDOvAQH6fxjD38
-----END PRIVATE KEY-----
";

fn target_of(task: &TestProcess) -> Target {
    let pid = task.pid();
    let ticks = mezzo_agent_sys::start_time(pid).expect("start time");
    Target {
        container: "c".into(),
        framework: "f".into(),
        tenant: Tenant::default(),
        process: (pid, ticks),
        cgroup: None,
        sandbox: "/".into(),
        has_image: false,
        published: Vec::new(),
        context_file: "/no/such/file".into(),
    }
}

async fn run_probe(task: &TestProcess, probe: Probe) -> CheckOutcome {
    run_probe_with_timeout(task, probe, Duration::from_secs(60)).await
}

async fn run_probe_with_timeout(
    task: &TestProcess,
    probe: Probe,
    timeout: Duration,
) -> CheckOutcome {
    let checks = Arc::new(Checks::new().expect("null"));
    checks.run_probe(target_of(task), probe, Some(timeout), || None).await
}

/// Starts an HTTP server and returns its port. `respond` maps the path of each request to the raw
/// response.
async fn server(respond: impl Fn(&str) -> String + Send + Sync + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();

    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.expect("accept");
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let request = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = request.split(' ').nth(1).unwrap_or_default().to_owned();

            let reply = respond(&path);
            let _ = stream.write_all(reply.as_bytes()).await;
        }
    });
    port
}

fn http(port: u16, path: &str) -> Probe {
    Probe::Http { https: false, ipv6: false, port, path: path.to_owned(), follows_redirects: true }
}

#[tokio::test]
async fn tcp_check_detects_open_and_closed_ports() {
    let task = TestProcess::sleeping();
    for (ipv6, address) in [(false, "127.0.0.1:0"), (true, "[::1]:0")] {
        let listener = TcpListener::bind(address).await.expect("bind");
        let port = listener.local_addr().expect("address").port();
        let probe = Probe::Tcp { ipv6, port };
        assert_eq!(run_probe(&task, probe.clone()).await, CheckOutcome::Connected(true));
        drop(listener);
        assert_eq!(run_probe(&task, probe).await, CheckOutcome::Connected(false));
    }
}

#[tokio::test]
async fn reports_status_and_follows_only_local_redirects() {
    let port = server(|path| {
        let (status, location) = match path {
            "/ok" => ("200 OK", None),
            "/odd%20path?a=b" => ("204 No Content", None),
            "/bad" => ("503 Service Unavailable", None),
            "/here" => ("302 Found", Some("ok")),
            "/to-bad" => ("301 Moved", Some("/bad")),
            "/away" => ("307 Temporary Redirect", Some("http://example.com/ok")),
            "/round" => ("302 Found", Some("/round")),
            "/unmodified" => ("304 Not Modified", Some("/bad")),
            _ => ("404 Not Found", None),
        };
        let location =
            location.map(|location| format!("Location: {location}\r\n")).unwrap_or_default();
        format!(
            "HTTP/1.1 {status}\r\n{location}Content-Length: 1000\r\n\r\nthe rest is not waited for"
        )
    })
    .await;
    let task = TestProcess::sleeping();

    for (path, status) in [
        ("/ok", 200),
        ("/odd path?a=b", 204),
        ("/bad", 503),
        ("/here", 200),
        ("/to-bad", 503),
        ("/away", 307),
        ("/unmodified", 304),
        ("/", 404),
    ] {
        let outcome = run_probe(&task, http(port, path)).await;
        assert_eq!(outcome, CheckOutcome::HttpStatus(status), "{path}");
    }

    let path = "/to-bad".to_owned();
    let direct = Probe::Http { https: false, ipv6: false, port, path, follows_redirects: false };
    assert_eq!(run_probe(&task, direct).await, CheckOutcome::HttpStatus(301));

    let outcome = run_probe(&task, http(port, "/round")).await;
    assert_eq!(
        outcome,
        CheckOutcome::Failed("the HTTP check was redirected more than 10 times".to_owned())
    );
}

#[tokio::test]
async fn fails_without_valid_http_response() {
    let task = TestProcess::sleeping();
    let port = server(|_| "220 smtp ready\r\n".to_owned()).await;
    let failure_reason = |outcome| match outcome {
        CheckOutcome::Failed(reason) => reason,
        other => panic!("{other:?}"),
    };
    let reason = failure_reason(run_probe(&task, http(port, "/")).await);
    assert!(reason.starts_with("no valid HTTP response: "), "{reason}");

    let port = server(|_| "HTTP/1.1 200 OK\r\n".to_owned() + &"X: y\r\n".repeat(100_000)).await;
    let reason = failure_reason(run_probe(&task, http(port, "/")).await);
    assert!(reason.starts_with("no valid HTTP response: "), "{reason}");

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();
    // The kernel accepts the connection, but no response follows.
    let reason = failure_reason(
        run_probe_with_timeout(&task, http(port, "/"), Duration::from_millis(200)).await,
    );
    assert_eq!(reason, "timed out after 0.2 s (timeout_seconds)");

    drop(listener);
    let reason = failure_reason(run_probe(&task, http(port, "/")).await);
    assert!(reason.starts_with(&format!("could not connect to port {port}: ")), "{reason}");
}

#[tokio::test]
async fn https_check_accepts_any_certificate() {
    let certificate = CertificateDer::from_pem_slice(CERTIFICATE.as_bytes()).expect("certificate");
    let key = PrivateKeyDer::from_pem_slice(KEY.as_bytes()).expect("key");
    let config = ServerConfig::builder_with_provider(mezzo_tls::crypto_provider())
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .expect("config");
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = listener.local_addr().expect("address").port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.expect("accept");
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            let mut request = vec![0; 4096];
            let _ = stream.read(&mut request).await;
            let _ = stream.write_all(b"HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n").await;
        }
    });

    let task = TestProcess::sleeping();
    let secure = Probe::Http {
        https: true,
        ipv6: false,
        port,
        path: "/".to_owned(),
        follows_redirects: true,
    };
    assert_eq!(run_probe(&task, secure).await, CheckOutcome::HttpStatus(201));

    let plain = run_probe(&task, http(port, "/")).await;
    assert!(matches!(plain, CheckOutcome::Failed(_)), "{plain:?}");
}

#[tokio::test]
async fn connects_in_network_namespace_of_task() {
    const SERVER: &str = "import http.server as h, sys\n\
        s = h.HTTPServer(('127.0.0.1', 0), h.SimpleHTTPRequestHandler)\n\
        print(s.server_address[1], flush=True)\n\
        s.serve_forever()";
    let mut isolated_task = TestProcess::spawn(
        Command::new("unshare")
            .args(["--net", "sh", "-c", "ip link set lo up && exec python3 -c \"$0\"", SERVER])
            .current_dir("/proc/self")
            .stderr(Stdio::null()),
    );
    let port: u16 = isolated_task.first_line().trim().parse().expect("a port");

    assert_eq!(
        run_probe(&isolated_task, Probe::Tcp { ipv6: false, port }).await,
        CheckOutcome::Connected(true)
    );
    assert_eq!(
        run_probe(&isolated_task, http(port, "/status")).await,
        CheckOutcome::HttpStatus(200)
    );
    assert_eq!(
        run_probe(&isolated_task, http(port, "/no-such-file")).await,
        CheckOutcome::HttpStatus(404)
    );

    let host_listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
    let port = host_listener.local_addr().expect("address").port();
    assert_eq!(
        run_probe(&isolated_task, Probe::Tcp { ipv6: false, port }).await,
        CheckOutcome::Connected(false),
        "a host port must not be reachable from the task's namespace"
    );

    let own_netns = std::fs::read_link("/proc/self/ns/net").expect("own namespace");
    let is_in_other_netns = |thread: std::io::Result<std::fs::DirEntry>| {
        // A thread may have ended meanwhile.
        let netns = std::fs::read_link(thread.expect("thread").path().join("ns/net"));
        netns.is_ok_and(|netns| netns != own_netns)
    };
    // The thread that entered the namespace has finished, but the kernel may not have removed it
    // yet.
    let deadline = Instant::now() + Duration::from_secs(10);
    while std::fs::read_dir("/proc/self/task").expect("threads").any(is_in_other_netns) {
        assert!(Instant::now() < deadline, "a thread remains in the task's namespace");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn check_of_ended_task_is_unavailable() {
    let task = TestProcess::sleeping();
    let target = target_of(&task);
    drop(task);
    let checks = Arc::new(Checks::new().expect("null"));
    let outcome = checks.run_probe(target, http(1, "/"), None, || None).await;
    assert_eq!(outcome, CheckOutcome::Unavailable("the task has ended".to_owned()));
}

#[tokio::test]
async fn slow_starts_of_one_framework_do_not_delay_other_frameworks() {
    let task = TestProcess::sleeping();
    let checks = Arc::new(Checks::new().expect("null"));
    let probe = |framework: &str| {
        let target = Target { framework: framework.into(), ..target_of(&task) };
        Box::pin(checks.run_probe(target, Probe::Command(Default::default()), None, || None))
    };

    // Simulate probes that start slowly: poll each probe only once, so that it keeps any permits
    // that it got.
    let mut slow = Vec::from_iter((0..4 * STARTS_AT_ONCE).map(|_| probe("slow")));
    for slow_probe in &mut slow {
        let _ = slow_probe.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    }

    let outcome = tokio::time::timeout(Duration::from_secs(10), probe("other")).await;
    assert!(matches!(outcome, Ok(CheckOutcome::Failed(_))), "{outcome:?}");
}

#[tokio::test]
async fn http_check_stops_reading_a_flood_of_interim_responses() {
    for (count, passes) in [(3, true), (100_000, false)] {
        let port = server(move |_| {
            "HTTP/1.1 100 Continue\r\n\r\n".repeat(count) + "HTTP/1.1 200 OK\r\n\r\n"
        })
        .await;
        let outcome = run_probe(&TestProcess::sleeping(), http(port, "/")).await;
        assert_eq!(matches!(outcome, CheckOutcome::Failed(_)), !passes, "{outcome:?}");
    }
}

#[test]
fn check_is_unavailable_without_ephemeral_ports() {
    let checks = async {
        let task = TestProcess::sleeping();
        let excuse_exit = || async {
            excuse_failure(CheckOutcome::Exited(1), &target_of(&task), Arc::default()).await
        };
        assert_eq!(excuse_exit().await, CheckOutcome::Exited(1));

        std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 40000").expect("range");
        let _last_port = TcpListener::bind("127.0.0.1:40000").await.expect("bind");
        let tcp = run_probe(&task, Probe::Tcp { ipv6: false, port: 1 }).await;
        for outcome in [tcp, run_probe(&task, http(1, "/")).await, excuse_exit().await] {
            assert!(matches!(outcome, CheckOutcome::Unavailable(_)), "{outcome:?}");
        }
    };

    // Use a thread with its own network namespace, so that other tests keep their ports.
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
        let up = Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip");
        assert!(up.success());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("a runtime").block_on(checks);
    });
    thread.join().expect("the checks should be unavailable");
}
