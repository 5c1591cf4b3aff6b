//! Sends requests to a proxy, and measures their cost.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::scaled_timeout;

use super::servers::{HOST, Server, Servers};
use crate::counters;

/// Stays below the router's default limit for one client address.
pub const IDLE_CONNECTIONS: u32 = 2000;

#[derive(Clone, Copy)]
pub enum Scheme {
    Http,
    Https,
}

/// Runs `wrk` for a second. Fails if any request fails, because errors are cheaper than responses.
pub fn requests_per_cpu_second(servers: &Servers, proxy: &Server, scheme: Scheme) -> Result<f64> {
    let url = match scheme {
        Scheme::Http => format!("http://{HOST}:{}", proxy.port),
        Scheme::Https => format!("https://{HOST}:{}", proxy.port + 1),
    };

    let processes = proxy.daemon.processes()?;
    let nanoseconds =
        || processes.iter().copied().map(counters::cpu_nanoseconds).sum::<Result<u64>>();
    let mut wrk = servers.command("bin/wrk");
    wrk.args(["--threads=1", "--connections=64", "--duration=1s", &url]);

    let before = nanoseconds()?;
    let output = wrk.output().context("cannot start wrk")?;
    let seconds = (nanoseconds()? - before) as f64 / 1e9;

    let requests = successful_requests(&String::from_utf8_lossy(&output.stdout));
    Ok(requests.with_context(|| format!("requests to {} failed: {output:?}", proxy.name))?
        / seconds)
}

/// Returns the number of requests in the output of `wrk`, unless one of them failed.
fn successful_requests(output: &str) -> Option<f64> {
    if output.contains("Non-2xx") || output.contains("Socket errors") {
        return None;
    }
    let (count, _) = output.lines().find_map(|line| line.split_once(" requests in "))?;
    count.trim().parse().ok()
}

/// Returns the memory that a connection occupies after its first request.
pub fn idle_kib(proxy: &Server, scheme: Scheme) -> Result<f64> {
    let processes = proxy.daemon.processes()?;
    let memory = || processes.iter().copied().map(counters::memory_kib).sum::<Result<f64>>();
    let before = memory()?;
    let connections = (0..IDLE_CONNECTIONS).map(|_| request_once(proxy, scheme));
    let _open = connections.collect::<Result<Vec<_>>>()?;
    Ok((memory()? - before) / f64::from(IDLE_CONNECTIONS))
}

/// Checks that a request gets the backend's response, and returns the open connection.
pub fn request_once(server: &Server, scheme: Scheme) -> Result<Box<dyn Read>> {
    match scheme {
        Scheme::Http => {
            let socket = TcpStream::connect(("127.0.0.1", server.port))?;
            socket.set_read_timeout(Some(scaled_timeout(60)))?;
            exchange(socket)
        }
        Scheme::Https => exchange(server.site.connect(&format!("127.0.0.1:{}", server.port + 1))?),
    }
}

fn exchange(mut stream: impl Read + Write + 'static) -> Result<Box<dyn Read>> {
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes())?;

    let mut response = String::new();
    while !response.ends_with("\r\n\r\nok") {
        let mut buffer = [0; 1024];
        let length = stream.read(&mut buffer)?;
        response += &String::from_utf8_lossy(&buffer[..length]);
        ensure!(
            length > 0 && response.starts_with("HTTP/1.1 200"),
            "unexpected response {response:?}"
        );
    }
    Ok(Box::new(stream))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_with_failed_requests_has_no_result() {
        let output = "Running 1s test\n  512 requests in 1.00s, 72.00KB read\n";
        assert_eq!(successful_requests(output), Some(512.0));
        assert_eq!(successful_requests(&format!("{output}  Non-2xx or 3xx responses: 1\n")), None);
    }
}
