//! Floods from many addresses, during which a healthy site must answer every request.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddrV4, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use mezzo_tests_harness::{retry, scaled_timeout};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use socket2::{Domain, Socket, Type};

use super::{Fixture, HOST, run, words};

const ROUTER_CONNECTIONS: u32 = 1024;
/// Pause between two connections of a flood. The router is full after about four seconds.
const FLOOD_INTERVAL: Duration = Duration::from_millis(4);
/// Each connection has its own address, so no limit for a single client stops the flood.
const FIRST_CLIENT: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 0);

const HUNG_HOST: &str = "hung.example.org";
/// A server that accepts connections, and never answers.
const HUNG_APP: &str = "
import os, resource, socket
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
server = socket.create_server(('', int(os.environ['PORT0'])), backlog=1024)
list(iter(server.accept, None))
";

#[test]
fn hung_app_of_another_role_fails_no_request() -> Result<()> {
    with_small_router(|fixture| {
        create_hung_app(fixture, "shop")?;
        visit_during_flood(fixture, &http1_request(HUNG_HOST))?;

        retry("a warning about the refusals", || {
            let status = String::from_utf8(fixture.machine.mezzo(&["status"])?.stdout)?;
            ensure!(status.contains("/shop/hung (role shop)"), "{status}");
            Ok(())
        })
    })
}

#[test]
fn streams_to_hung_app_of_the_same_role_fail_no_request() -> Result<()> {
    with_small_router(|fixture| {
        create_hung_app(fixture, "marathon")?;
        visit_during_flood(fixture, &http2_requests_without_window(HUNG_HOST))
    })
}

#[test]
fn unread_error_pages_fail_no_request() -> Result<()> {
    let requests = http2_requests_without_window("unknown.example.org");
    with_small_router(|fixture| visit_during_flood(fixture, &requests))
}

#[test]
fn silent_connections_fail_no_request() -> Result<()> {
    with_small_router(|fixture| visit_during_flood(fixture, b""))
}

#[test]
fn unfinished_headers_fail_no_request() -> Result<()> {
    with_small_router(|fixture| visit_during_flood(fixture, b"GET / HTTP/1.1\r\nHost: "))
}

#[test]
fn idle_connections_fail_no_request() -> Result<()> {
    with_small_router(|fixture| visit_during_flood(fixture, &http1_request(HOST)))
}

fn with_small_router(test: impl FnOnce(&Fixture) -> Result<()> + Send) -> Result<()> {
    let (_, open_files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, open_files_max, open_files_max)?;

    Fixture::with(&[("MEZZO_ROUTER_MAX_CONNECTIONS", &ROUTER_CONNECTIONS.to_string())], test)
}

fn create_hung_app(fixture: &Fixture, role: &str) -> Result<()> {
    let command = format!(
        "app create /{role}/hung --role {role} --route {HUNG_HOST} --health-tcp PORT0 --wait -- \
         python3 -c"
    );
    fixture.machine.run(&[words(&command), vec![HUNG_APP]].concat())?;
    Ok(())
}

/// Requests the healthy site while the flood grows, and once more at its full size.
fn visit_during_flood(fixture: &Fixture, message: &[u8]) -> Result<()> {
    let router = fixture.machine.router_address().parse()?;
    visit(fixture)?;

    thread::scope(|scope| {
        let flood = scope.spawn(|| flood(router, message));
        while !flood.is_finished() {
            visit(fixture)?;
        }

        let _open = flood.join().map_err(|_| anyhow!("the flood has panicked"))??;
        visit(fixture)
    })
}

/// Requests the healthy site with each protocol, on new connections and without a retry.
fn visit(fixture: &Fixture) -> Result<()> {
    // Shorter than the router's timeouts, which would end the flood.
    let patience = scaled_timeout(5).as_secs();
    let ip = fixture.machine.ip();

    for version in ["1.1", "2"] {
        let arguments = format!(
            "-sSi --http{version} --max-time {patience} --noproxy * --cacert site.pem \
             --resolve {HOST}:443:{ip} https://{HOST}/"
        );
        let printed = run(fixture, "curl", &arguments)?;
        ensure!(printed.starts_with(&format!("HTTP/{version} 200")), "HTTP/{version}: {printed}");
    }
    Ok(())
}

/// Opens three times as many connections as the router allows, and sends `message` on each.
fn flood(router: SocketAddrV4, message: &[u8]) -> Result<Vec<TcpStream>> {
    let mut connections = Vec::new();
    for number in 0..3 * ROUTER_CONNECTIONS {
        let client = Ipv4Addr::from_bits(FIRST_CLIENT.to_bits() + number);
        let mut connection = connect_from(client, router)?;
        // The router may have closed the connection already.
        _ = connection.write_all(message);

        connections.push(connection);
        thread::sleep(FLOOD_INTERVAL);
    }
    Ok(connections)
}

fn connect_from(client: Ipv4Addr, server: SocketAddrV4) -> Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddrV4::new(client, 0).into())?;
    socket.connect(&server.into())?;
    Ok(socket.into())
}

fn http1_request(host: &str) -> Vec<u8> {
    format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n").into_bytes()
}

/// Returns the start of an HTTP/2 connection with four requests, whose responses can have no body.
fn http2_requests_without_window(host: &str) -> Vec<u8> {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const END_STREAM_AND_HEADERS: u8 = 0b101;
    const INITIAL_WINDOW_OF_ZERO: [u8; 6] = [0, 4, 0, 0, 0, 0];
    // GET, http, / and the name :authority, from the static table of RFC 7541.
    const PSEUDO_HEADERS: [u8; 4] = [0x82, 0x86, 0x84, 0x01];

    let mut message = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    message.extend(frame(SETTINGS, 0, 0, &INITIAL_WINDOW_OF_ZERO));

    let headers = [&PSEUDO_HEADERS[..], &[host.len() as u8], host.as_bytes()].concat();
    for stream in [1, 3, 5, 7] {
        message.extend(frame(HEADERS, END_STREAM_AND_HEADERS, stream, &headers));
    }
    message
}

/// Encodes a frame (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
