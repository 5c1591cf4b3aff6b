//! A task that serves a shell on a port of its machine. Unlike `mezzo exec`, the shell needs no
//! daemon.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddrV4, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use mezzo_tests_harness::{Machine, retry, scaled_timeout};

use super::DROP_TIMEOUT;
use super::testbed::ECHO_PORT;

/// Pause between two requests of the load. Each request starts several processes.
const REQUEST_INTERVAL: Duration = Duration::from_millis(40);
/// Lets TCP repeat a lost SYN three times.
const REQUEST_TIMEOUT_S: u64 = 10;
const SCRIPT_TIMEOUT_S: u64 = 90;

pub(super) struct Client {
    /// The name of the app in its group.
    pub(super) name: String,
    pub(super) shell: SocketAddrV4,
    /// The machine from which the test connects to the shell.
    pub(super) laptop: Arc<Machine>,
}

impl Client {
    /// Runs a script that must succeed, and returns its stdout and stderr.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        let mut stream =
            self.send(&format!("(\n{script}\n) 2>&1 </dev/null; printf '\\n%s' $?; exit"))?;
        let mut reply = String::new();
        let outcome = stream.read_to_string(&mut reply);
        outcome.with_context(|| format!("`{script}` did not end in {}: {reply}", self.name))?;
        let (output, code) = reply.rsplit_once('\n').unwrap_or_default();
        ensure!(code == "0", "`{script}` failed in {} with code {code}: {output}", self.name);
        Ok(output.trim().to_owned())
    }

    /// Returns the sorted IPv4 addresses of a full name.
    pub(super) fn resolve(&self, name: &str) -> Result<Vec<String>> {
        let answer = self.run(&format!("nslookup -type=a {name}"))?;
        let addresses = answer.lines().filter_map(|line| line.strip_prefix("Address: "));
        let mut addresses = Vec::from_iter(addresses.map(str::to_owned));
        addresses.sort();
        Ok(addresses)
    }

    /// Requests `http://LOCATION` once, on a new connection.
    pub(super) fn page(&self, location: &str) -> Result<String> {
        let seconds = scaled_timeout(REQUEST_TIMEOUT_S).as_secs();
        self.run(&format!("timeout {seconds} wget -Y off -qO- http://{location}"))
    }

    pub(super) fn wait_for_page(&self, location: &str, expected: &str) -> Result<()> {
        retry(&format!("the page '{expected}' at {location}"), || {
            let page = self.page(location)?;
            ensure!(page == expected, "the page is '{page}'");
            Ok(())
        })
    }

    /// Requests the page at `location` while `action` runs. Fails if any request fails.
    pub(super) fn load(&self, location: &str, action: impl FnOnce() -> Result<()>) -> Result<()> {
        let start = Instant::now();
        let mut errors = Vec::new();
        let outcome = thread::scope(|scope| {
            // Dropping the sender ends the load.
            let (_sender, end) = mpsc::channel::<()>();
            let errors = &mut errors;
            scope.spawn(move || {
                while end.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    if let Err(error) = self.page(location) {
                        errors.push(format!("after {:.1?}: {error:#}", start.elapsed()));
                    }
                }
            });
            action()
        });

        if let (Some(first), Some(last)) = (errors.first(), errors.last()) {
            let count = errors.len();
            bail!("{count} requests failed\nfirst {first}\nlast {last}\naction: {outcome:?}");
        }
        outcome
    }

    /// Fails unless a connection to the web server at `host` gets no answer.
    pub(super) fn check_is_dropped(&self, host: &str) -> Result<()> {
        let output = self.run(&format!("! nc -w {} {host} 80", DROP_TIMEOUT.as_secs()))?;
        ensure!(output.contains("timed out"), "the connection to {host} was not dropped: {output}");
        Ok(())
    }

    /// Opens a connection from the task to the echo server at `host`.
    pub(super) fn connect_to_echo(&self, host: &str) -> Result<EchoConnection> {
        let mut stream = self.send(&format!("echo; exec nc {host} {ECHO_PORT}"))?;
        // Until the shell answers, it could read further bytes as a part of its script.
        stream.read_exact(&mut [0])?;
        let mut connection = EchoConnection(stream);
        connection.check().with_context(|| format!("got no echo from {host}"))?;
        Ok(connection)
    }

    fn send(&self, script: &str) -> Result<TcpStream> {
        let timeout = scaled_timeout(SCRIPT_TIMEOUT_S);
        let address = self.shell.into();
        let stream = self.laptop.host().run(|| TcpStream::connect_timeout(&address, timeout));
        let mut stream = stream.with_context(|| format!("cannot reach the shell at {address}"))?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(format!("{script}\n").as_bytes())?;
        Ok(stream)
    }
}

pub(super) struct EchoConnection(TcpStream);

impl EchoConnection {
    /// Fails unless the server returns a byte.
    pub(super) fn check(&mut self) -> Result<()> {
        self.0.write_all(b".")?;
        Ok(self.0.read_exact(&mut [0])?)
    }

    /// Fails unless the task loses its connection when it sends a byte.
    pub(super) fn check_has_ended(mut self) -> Result<()> {
        self.0.write_all(b".")?;
        let outcome = self.0.read_to_end(&mut Vec::new());
        let is_open = outcome.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        ensure!(!is_open, "the connection hangs");
        Ok(())
    }
}
