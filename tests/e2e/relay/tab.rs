//! A client that acts as the page does, but can also send what no browser would. It uses curl and
//! OpenSSL.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use mezzo_tests_harness::{Reply, output, scaled_timeout};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, WebSocket};

use crate::apps::wait;

pub(super) const SESSION: &str = "/ui/api/session";

#[derive(Clone)]
pub(super) struct Tab {
    pub(super) address: String,
    /// `None` without TLS.
    ca: Option<String>,
    /// `name=value`.
    pub(super) cookie: String,
    pub(super) key: Option<String>,
}

impl Tab {
    pub(super) fn new(address: &str, ca: &str) -> Tab {
        Tab { ca: Some(ca.to_owned()), ..Tab::without_tls(address) }
    }

    pub(super) fn without_tls(address: &str) -> Tab {
        Tab { address: address.to_owned(), ca: None, cookie: String::new(), key: None }
    }

    fn origin(&self) -> String {
        let scheme = if self.ca.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }

    pub(super) fn wait_for_leader(&self) {
        wait("a leader", || (self.curl(SESSION, &[]).status != 503).then_some(()));
    }

    /// Logs in with these flags of curl.
    #[track_caller]
    pub(super) fn log_in(self, flags: &[&str]) -> Tab {
        self.log_in_at(SESSION, flags)
    }

    /// Like [`log_in`](Self::log_in), with a path that may contain a ticket.
    #[track_caller]
    pub(super) fn log_in_at(mut self, path: &str, flags: &[&str]) -> Tab {
        let reply = self.curl(path, &[&["-XPOST"], flags].concat());
        assert_eq!(reply.status, 200, "{reply:?}");

        let cookie = reply.header("set-cookie").and_then(|cookie| cookie.split_once("; "));
        let (cookie, attributes) = cookie.expect("a cookie should be set");
        let secure = if self.ca.is_some() { "; Secure" } else { "" };
        let expected = format!("; HttpOnly; SameSite=Strict{secure}");
        assert!(attributes.ends_with(&expected), "{attributes}");

        self.cookie = cookie.to_owned();
        self.key = reply.json()["key"].as_str().map(str::to_owned);
        self
    }

    pub(super) fn command(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        if let Some(ca) = &self.ca {
            curl.args(["--cacert", ca]);
        }
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--header"]);
        curl.arg(format!("Cookie: {}", self.cookie)).arg(self.origin() + &self.with_key(path));
        curl
    }

    #[track_caller]
    pub(super) fn curl(&self, path: &str, flags: &[&str]) -> Reply {
        let result =
            output(self.command(path).arg("--include").args(flags)).expect("curl should run");
        assert!(result.status.success(), "{}", String::from_utf8_lossy(&result.stderr));
        Reply::parse(&String::from_utf8_lossy(&result.stdout))
            .expect("the response should be complete")
    }

    fn with_key(&self, path: &str) -> String {
        let separator = if path.contains('?') { '&' } else { '?' };
        self.key.as_ref().map_or(path.to_owned(), |key| format!("{path}{separator}key={key}"))
    }

    #[track_caller]
    pub(super) fn socket(&self) -> Socket {
        self.socket_from(&self.origin()).expect("the socket should open")
    }

    /// Opens the WebSocket as a page at `origin`. The error contains the status.
    pub(super) fn socket_from(&self, origin: &str) -> Result<Socket, String> {
        if self.ca.is_none() {
            return self.socket_over(netcat(&self.address), origin);
        }
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-quiet", "-connect", &self.address]);
        self.socket_over(openssl, origin)
    }

    /// Opens the WebSocket without TLS, as another user of this machine.
    pub(super) fn socket_of_user(address: &str, uid: u32) -> Socket {
        let mut netcat = netcat(address);
        netcat.uid(uid);
        Tab::without_tls(address)
            .socket_over(netcat, &format!("http://{address}"))
            .expect("the socket should open")
    }

    /// `transport` connects its stdin and stdout to the master.
    fn socket_over(&self, mut transport: Command, origin: &str) -> Result<Socket, String> {
        let (near, far) = UnixStream::pair().expect("the sockets should be created");
        near.set_read_timeout(Some(scaled_timeout(60))).expect("the timeout should be set");
        let input = OwnedFd::from(far.try_clone().expect("the socket should be cloned"));
        let process = transport
            .stdin(input)
            .stdout(OwnedFd::from(far))
            .stderr(Stdio::null())
            .spawn()
            .map(Transport)
            .expect("the transport should start");

        let Tab { address, cookie, .. } = self;
        let path = self.with_key("/ui/api/socket");
        let url = format!("ws://{address}{path}").parse().expect("the URL should be valid");
        let request = ClientRequestBuilder::new(url)
            .with_header("Origin", origin)
            .with_header("Cookie", cookie);
        let (stream, _) = tungstenite::client(request, near).map_err(|error| error.to_string())?;
        Ok(Socket { _transport: process, stream, id: 0 })
    }
}

fn netcat(address: &str) -> Command {
    let mut netcat = Command::new("busybox");
    netcat.arg("nc").args(address.split(':'));
    netcat
}

/// An open WebSocket.
#[derive(Debug)]
pub(super) struct Socket {
    _transport: Transport,
    stream: WebSocket<UnixStream>,
    /// The id of the latest request.
    id: u32,
}

impl Socket {
    /// Sends a request, and returns the first message for it.
    #[track_caller]
    pub(super) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.id += 1;
        let request = json!({ "id": self.id, "method": method, "params": params });
        self.stream.send(request.to_string().into()).expect("the request should be sent");
        self.next().expect("the socket should stay open")
    }
}

/// The messages for the latest request, until the socket closes.
impl Iterator for Socket {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        let deadline = Instant::now() + scaled_timeout(60);
        loop {
            let frame = self.stream.read();
            if let Err(tungstenite::Error::Io(error)) = &frame {
                assert_ne!(error.kind(), ErrorKind::WouldBlock, "the socket is open but silent");
            }

            let message: Value =
                serde_json::from_slice(&frame.ok()?.into_data()).unwrap_or_default();
            if message["id"] == self.id {
                return Some(message);
            }
            assert!(Instant::now() < deadline, "the socket neither answered nor closed");
        }
    }
}

#[derive(Debug)]
struct Transport(Child);

impl Drop for Transport {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
