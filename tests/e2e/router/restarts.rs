//! Restarts and crashes of the router, with and without a leader.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::{Context, Result, anyhow, ensure};
use mezzo_tests_harness::{eventually, http_request};
use nix::sys::signal::{Signal, kill, killpg};
use tokio_tungstenite::tungstenite;

use super::{Fixture, HOST, wait_for_admin, words};

/// Sends a request, and returns the head of its response in lowercase.
fn exchange(stream: &mut BufReader<impl Read + Write>, path: &str) -> Result<String> {
    stream
        .get_mut()
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head)? > 0, "the router has closed the connection");
    }
    ensure!(head.starts_with("HTTP/1.1 20"), "{head}");
    Ok(head.to_lowercase())
}

/// Sends requests on one connection until the router announces its end, and repeats no request.
/// Returns the number of such announcements.
fn use_kept_connection(fixture: &Fixture, is_done: &AtomicBool) -> Result<usize> {
    let connect = || fixture.site.connect(&fixture.machine.https_address()).map(BufReader::new);
    let mut kept = connect()?;
    let mut handovers = 0;
    while !is_done.load(Ordering::Relaxed) {
        if exchange(&mut kept, "/empty")?.contains("connection: close") {
            kept = connect()?;
            handovers += 1;
        }
    }
    Ok(handovers)
}

fn use_new_connections(fixture: &Fixture, is_done: &AtomicBool) -> Result<()> {
    while !is_done.load(Ordering::Relaxed) {
        ensure!(fixture.get("/")?.status == 200);
        ensure!(http_request(&fixture.tcp_address(), HOST, "GET", "/", "")?.status == 200);
    }
    Ok(())
}

#[test]
fn restarts_under_load_keep_download_web_socket_and_tcp_connection() -> Result<()> {
    Fixture::with(&[], |fixture| {
        let Fixture { machine, site } = fixture;
        let mut download = BufReader::new(site.connect(&machine.https_address())?);
        exchange(&mut download, "/download")?;
        let stream = site.connect(&machine.https_address())?;
        let (mut socket, _) = tungstenite::client(format!("wss://{HOST}/socket"), stream)
            .map_err(|error| anyhow!("{error}"))?;
        let mut tcp = BufReader::new(TcpStream::connect(fixture.tcp_address())?);
        exchange(&mut tcp, "/empty")?;
        let first = machine.pid("router").context("no router")?;

        let is_done = AtomicBool::new(false);
        let restart_three_times = || -> Result<()> {
            for _ in 0..3 {
                machine.restart_daemon("router", Signal::SIGTERM)?;
                wait_for_admin("/metrics/prometheus", r#"requests_total{route=":10001"}"#)?;
            }
            Ok(())
        };
        thread::scope(|scope| {
            let kept = scope.spawn(|| use_kept_connection(fixture, &is_done));
            let new = scope.spawn(|| use_new_connections(fixture, &is_done));
            let restarted = restart_three_times();
            is_done.store(true, Ordering::Relaxed);
            new.join().unwrap()?;
            assert!(kept.join().unwrap()? > 0);
            restarted
        })?;

        // The connections from before the restarts still work; the first worker ends with them.
        socket.send("hello".into())?;
        assert_eq!(socket.read()?.to_text()?, "hello");
        exchange(&mut tcp, "/finish")?;
        let mut body = [0; 10];
        download.read_exact(&mut body)?;
        assert_eq!(&body, b"start, end");
        drop((download, socket, tcp));
        eventually("the end of the first worker", || killpg(first, None).err())?;

        machine.run(&words("app rm web"))?;
        eventually("the port to close", || TcpStream::connect(fixture.tcp_address()).err())?;
        Ok(())
    })
}

#[test]
fn starts_without_leader_from_stored_file_unless_it_is_damaged() -> Result<()> {
    Fixture::with(&[("MEZZO_ROUTER_ACCESS_LOG", "-")], |fixture| {
        let machine = &fixture.machine;
        let pid = |daemon: &str| machine.pid(daemon).context("the daemon should run");
        let crash = || {
            let old = pid("router")?;
            killpg(old, Signal::SIGKILL)?;
            eventually("a new router", || machine.pid("router").filter(|new| *new != old))
        };

        let file = machine.directory().join("router/routes.json");
        let backend = format!("{}:", machine.ip());
        let read = || fs::read_to_string(&file).ok();
        eventually("the stored backend", || read().filter(|text| text.contains(&backend)))?;
        kill(pid("master")?, Signal::SIGSTOP)?;

        crash()?;
        assert_eq!(fixture.get("/first")?.status, 200);
        assert_eq!(http_request(&fixture.tcp_address(), HOST, "GET", "/", "")?.status, 200);
        assert_eq!(wait_for_admin("/health", r#""current":false"#)?.status, 200);
        for sample in [
            r#"mezzo_router_responses_total{route="web.example.org",class="2xx"} 1"#,
            r#"mezzo_router_certificate_expiry_timestamp_seconds{host="web.example.org"}"#,
        ] {
            wait_for_admin("/metrics/prometheus", sample)?;
        }
        eventually("the access log", || machine.log().find("/first"))?;

        fs::write(&file, "{")?;
        crash()?;
        assert_eq!(wait_for_admin("/health", r#""serving":false"#)?.status, 503);

        kill(pid("master")?, Signal::SIGCONT)?;
        assert_eq!(fixture.get("/")?.status, 200);
        wait_for_admin("/health", r#""current":true"#).map(drop)
    })
}
