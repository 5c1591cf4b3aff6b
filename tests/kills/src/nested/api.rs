//! Calls of the agent's operator API that outlast crashes of the agent.
//!
//! The SDK does not fit here: the checks depend on the exact status codes, such as 200 or 202 for a
//! launch.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::testbed::{TIMEOUT, WAIT};

pub(super) struct Api {
    address: String,
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) code: u16,
    pub(super) body: String,
}

impl Api {
    pub(super) fn new(address: &str) -> Api {
        Api { address: address.to_owned() }
    }

    /// Repeats a call until the agent answers. Fails unless the answer has one of the status
    /// `codes`.
    pub(super) fn call(&self, kind: &str, fields: &Value, codes: &[u16]) -> Result<Answer> {
        let call = json!({ "type": kind, kind.to_lowercase(): fields }).to_string();
        let answer = WAIT.until(&call, || self.exchange(&call))?;
        ensure!(codes.contains(&answer.code), "expected {codes:?} for {call}, but got {answer:?}");
        Ok(answer)
    }

    fn exchange(&self, call: &str) -> Result<Answer> {
        // HTTP/1.0 has no chunks, and the end of the connection ends the response.
        let request = format!(
            "POST /api/v1 HTTP/1.0\r\nHost: {}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{call}",
            self.address,
            call.len()
        );
        let mut stream = TcpStream::connect(&self.address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(request.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        let (head, body) = response.split_once("\r\n\r\n").context("the head is incomplete")?;
        let code = head.split(' ').nth(1).context("the response has no status")?.parse()?;
        Ok(Answer { code, body: body.to_owned() })
    }
}
