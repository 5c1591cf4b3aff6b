//! Starts the app scheduler as a real process: [`Marathon`].

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::{binary, first_line, reserve_port, scaled_timeout};

/// One copy of `mezzo app-scheduler` on free ports. Dropping it kills the process.
pub struct Marathon {
    child: Child,
    address: String,
    router_address: String,
    log: NamedTempFile,
}

impl Marathon {
    /// Starts a copy with additional `flags`, and waits until it leads or knows the leader.
    pub fn start(masters: &str, flags: &[&str]) -> Result<Self> {
        let reservation = reserve_port()?;
        let router = reservation.local_addr()?;
        let log = NamedTempFile::new()?;

        let mut command = Command::new(binary("mezzo")?);
        // The alias also works with release 0.2, against which benchmarks compare.
        command.args(["app-scheduler", "--master", masters, "--port=0"]).args(flags);
        command.arg(format!("--router-port={}", router.port()));
        let child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log.reopen()?).spawn()?;
        let mut marathon =
            Self { child, address: String::new(), router_address: router.to_string(), log };

        let line = first_line(&mut marathon.child).with_context(|| marathon.logs())?;
        let address = line.trim().strip_prefix("ready ");
        marathon.address = address
            .with_context(|| format!("the scheduler did not start: {}", marathon.logs()))?
            .to_owned();
        Ok(marathon)
    }

    /// `host:port` of the API.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// `host:port` of the router.
    pub fn router_address(&self) -> &str {
        &self.router_address
    }

    pub fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill(Pid::from_raw(self.pid()), signal)?)
    }

    /// Sends a request to the API. `Value::Null` stands for an empty body.
    pub fn request(&self, method: &str, path: &str, body: &Value) -> Result<Reply> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http_request(&self.address, &self.address, method, path, &body)
    }

    /// Subscribes to the server-sent events at `path`, and returns their data. Ends after a minute
    /// of silence.
    pub fn events(&self, path: &str) -> Result<impl Iterator<Item = Value> + use<>> {
        let stream = send(&self.address, &self.address, "GET", path, "")?;
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        lines
            .next()
            .filter(|status| status.contains(" 200 "))
            .context("the subscription was refused")?;
        Ok(lines.filter_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok()))
    }

    /// Returns the last lines of the log.
    pub fn logs(&self) -> String {
        let log = std::fs::read_to_string(self.log.path()).unwrap_or_default();
        let lines = Vec::from_iter(log.lines().map(|line| format!("\n  marathon: {line}")));
        lines[lines.len().saturating_sub(30)..].concat()
    }
}

impl Drop for Marathon {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("logs of {}:{}", self.address, self.logs());
        }
    }
}

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    head: String,
    pub body: String,
}

impl Reply {
    /// Parses a status line, headers and a body that is not chunked.
    pub fn parse(response: &str) -> Result<Reply> {
        let (head, body) =
            response.split_once("\r\n\r\n").context("the HTTP response is incomplete")?;
        let status = head.split(' ').nth(1).context("the HTTP response has no status")?.parse()?;
        Ok(Reply { status, head: head.to_owned(), body: body.to_owned() })
    }

    /// Returns the body as JSON, or `Value::Null` if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }
}

/// Sends a request for the virtual host `host` to `address`.
pub fn http_request(
    address: &str,
    host: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Reply> {
    let mut response = String::new();
    send(address, host, method, path, body)?.read_to_string(&mut response)?;
    Reply::parse(&response)
}

/// Uses HTTP/1.0, so that the response is not chunked.
pub(crate) fn send(
    address: &str,
    host: &str,
    method: &str,
    path: &str,
    body: &str,
) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(scaled_timeout(60)))?;
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: {host}\r\nContent-Type: application/json\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}
