//! A client of the web interface's WebSocket (`web/src/api/protocol.ts`), without a browser.

use std::collections::VecDeque;
use std::net::TcpStream;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message, WebSocket};

use crate::scaled_timeout;

const TIMEOUT_S: u64 = 60;

/// An open WebSocket. All methods block, and fail after a timeout.
#[derive(Debug)]
pub struct Tab {
    socket: WebSocket<TcpStream>,
    last_id: u64,
    /// Replies that arrived during the wait for another request.
    skipped: VecDeque<Value>,
}

impl Tab {
    /// Connects to a master. `query` is empty or starts with `?`. The error of a refusal has the
    /// HTTP status.
    pub fn open(address: &str, query: &str, headers: &[(&str, &str)]) -> Result<Self> {
        let mut request =
            ClientRequestBuilder::new(format!("ws://{address}/ui/api/socket{query}").parse()?);
        for (name, value) in headers {
            request = request.with_header(*name, *value);
        }
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(scaled_timeout(TIMEOUT_S)))?;
        let (socket, _) = tungstenite::client(request, stream)?;
        Ok(Self { socket, last_id: 0, skipped: VecDeque::new() })
    }

    /// Sends any message.
    pub fn send(&mut self, message: &Value) -> Result<()> {
        Ok(self.socket.send(Message::text(message.to_string()))?)
    }

    /// Sends a request, and returns its id.
    pub fn start(&mut self, method: &str, params: Value) -> Result<u64> {
        self.last_id += 1;
        self.send(&json!({"id": self.last_id, "method": method, "params": params}))?;
        Ok(self.last_id)
    }

    /// Sends a request, and returns the data of its first reply.
    pub fn call(&mut self, method: &str, params: Value) -> Result<Value> {
        let id = self.start(method, params)?;
        self.until(id, |_| true)
    }

    /// Returns the next data of request `id` that is wanted. If the request ends first, the error
    /// has its last message.
    pub fn until(&mut self, id: u64, mut is_wanted: impl FnMut(&Value) -> bool) -> Result<Value> {
        let deadline = Instant::now() + scaled_timeout(TIMEOUT_S);
        let mut data = Value::Null;
        while Instant::now() < deadline {
            let position = self.skipped.iter().position(|reply| reply["id"] == id);
            let Some(mut reply) = position.and_then(|position| self.skipped.remove(position))
            else {
                let reply = self.receive()?;
                self.skipped.push_back(reply);
                continue;
            };

            ensure!(reply["type"] == "data", "{reply}");
            data = reply["data"].take();
            if is_wanted(&data) {
                return Ok(data);
            }
        }
        bail!("timed out waiting for request {id}; its last data was {data}")
    }

    /// Returns the next message from the socket, which may be a heartbeat.
    pub fn receive(&mut self) -> Result<Value> {
        let message = self.socket.read().context("the WebSocket is closed")?;
        Ok(serde_json::from_str(message.to_text()?)?)
    }

    /// Waits until the master closes the socket.
    pub fn until_closed(mut self) -> Result<()> {
        let deadline = Instant::now() + scaled_timeout(TIMEOUT_S);
        while self.receive().is_ok() && Instant::now() < deadline {}
        ensure!(Instant::now() < deadline, "the WebSocket stayed open");
        Ok(())
    }

    /// Returns the connection, for a caller that discards the replies.
    pub fn into_stream(self) -> TcpStream {
        self.socket.into_inner()
    }
}
