//! A minimal HTTP client with a timeout, which reports whether a failed request may have taken
//! effect.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub code: u16,
    /// The `HOST:PORT` that a redirect points to.
    pub leader: Option<SocketAddr>,
    pub body: String,
}

/// The reason why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestError {
    /// The connection failed, so the request had no effect.
    NotConnected,
    /// The request may have taken effect.
    NoResponse,
}

/// Sends a POST request with `body`, or a GET request without a body.
pub fn request(
    address: SocketAddr,
    path: &str,
    body: Option<&str>,
    timeout: Duration,
) -> Result<Response, RequestError> {
    let deadline = Instant::now() + timeout;
    let mut stream =
        TcpStream::connect_timeout(&address, timeout).map_err(|_| RequestError::NotConnected)?;

    let method = if body.is_some() { "POST" } else { "GET" };
    let body = body.unwrap_or_default();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).map_err(|_| RequestError::NoResponse)?;

    let mut response = Vec::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() || stream.set_read_timeout(Some(remaining)).is_err() {
            return Err(RequestError::NoResponse);
        }
        match stream.read(&mut buffer) {
            Ok(0) => return parse_response(&response).ok_or(RequestError::NoResponse),
            Ok(count) => response.extend_from_slice(&buffer[..count]),
            Err(_) => return Err(RequestError::NoResponse),
        }
    }
}

/// Parses a response. Returns `None` if it is truncated.
fn parse_response(response: &[u8]) -> Option<Response> {
    let (head, body) = std::str::from_utf8(response).ok()?.split_once("\r\n\r\n")?;
    let code = head.split(' ').nth(1)?.parse().ok()?;
    let header = |wanted: &str| {
        let mut headers = head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    };
    let length = header("content-length")?.parse::<usize>().ok()?;
    let leader = header("location")
        .and_then(|location| location.strip_prefix("//")?.split('/').next()?.parse().ok());
    (body.len() == length).then(|| Response { code, leader, body: body.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_complete_response_and_rejects_truncated() {
        let text = "HTTP/1.1 307 Temporary Redirect\r\nLocation: //10.0.0.1:5050/api/v1\r\ncontent-length: 2\r\n\r\nno";
        let response = parse_response(text.as_bytes()).expect("the complete response should parse");
        assert_eq!((response.code, response.body.as_str()), (307, "no"));
        assert_eq!(
            response.leader,
            Some("10.0.0.1:5050".parse().expect("the address should be valid"))
        );
        assert_eq!(parse_response(&text.as_bytes()[..text.len() - 1]), None);
        assert_eq!(parse_response(&text.as_bytes()[..20]), None);
    }
}
