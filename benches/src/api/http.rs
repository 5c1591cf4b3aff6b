//! A minimal HTTP client that reads whole responses with little overhead.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

/// Size of the read buffer, in bytes.
const BUFFER_BYTES: usize = 1024 * 1024;
const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy)]
pub enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    pub fn mime(self) -> &'static str {
        match self {
            Encoding::Protobuf => "application/x-protobuf",
            Encoding::Json => "application/json",
        }
    }
}

/// Timings and size of a response.
pub struct Timings {
    pub first_byte: Duration,
    pub total: Duration,
    /// Size of the body, including chunk framing.
    pub bytes: usize,
}

/// Formats a POST of a JSON call to `/api/v1`.
pub fn request(address: &str, call: &str, accept: Encoding, close: bool) -> String {
    let connection = if close { "close" } else { "keep-alive" };
    format!(
        "POST /api/v1 HTTP/1.1\r\nHost: {address}\r\nConnection: {connection}\r\n\
         Content-Type: application/json\r\nAccept: {}\r\nContent-Length: {}\r\n\r\n{call}",
        accept.mime(),
        call.len(),
    )
}

/// Sends a call and reads the whole response. `on_body` receives the body, including chunk framing.
pub fn read(
    address: &str,
    call: &str,
    accept: Encoding,
    on_body: impl FnMut(&[u8]),
) -> Result<Timings> {
    exchange(address, &request(address, call, accept, true), on_body)
}

/// Sends a GET request and reads the whole response.
pub fn get(address: &str, path: &str) -> Result<Timings> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    exchange(address, &request, |_| {})
}

fn exchange(address: &str, request: &str, mut on_body: impl FnMut(&[u8])) -> Result<Timings> {
    let begin = Instant::now();
    let mut stream = TcpStream::connect(address).context("cannot connect to the master")?;
    stream.set_read_timeout(Some(TIMEOUT)).context("cannot set a timeout")?;
    stream.write_all(request.as_bytes()).context("cannot send the call")?;

    let mut buffer = vec![0; BUFFER_BYTES];
    let mut head = Vec::new();
    let mut first_byte = Duration::ZERO;
    let mut bytes = 0;
    loop {
        let length = stream.read(&mut buffer).context("cannot read the response")?;
        if length == 0 {
            break;
        }
        if first_byte.is_zero() {
            first_byte = begin.elapsed();
        }

        // After the end of the head, all bytes belong to the body.
        if bytes > 0 || head.ends_with(b"\r\n\r\n") {
            bytes += length;
            on_body(&buffer[..length]);
            continue;
        }

        head.extend_from_slice(&buffer[..length]);
        let Some(end) = head.windows(4).position(|window| window == b"\r\n\r\n") else { continue };
        let body = head.split_off(end + 4);
        ensure!(head.starts_with(b"HTTP/1.1 200"), "refused: {}", String::from_utf8_lossy(&head));
        bytes += body.len();
        on_body(&body);
    }

    ensure!(bytes > 0, "the response has no body: {}", String::from_utf8_lossy(&head));
    Ok(Timings { first_byte, total: begin.elapsed(), bytes })
}

/// Measures the baseline: the time to send `bytes` between two threads over loopback, after a
/// one-byte request.
pub fn loopback_baseline(bytes: usize) -> Result<Duration> {
    let listener = TcpListener::bind("127.0.0.1:0").context("cannot listen on a loopback port")?;
    let address =
        listener.local_addr().context("cannot get the address of the loopback listener")?;
    let payload = vec![7u8; bytes];
    let sender = std::thread::spawn(move || -> std::io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.read_exact(&mut [0])?;
        stream.write_all(&payload)
    });

    let begin = Instant::now();
    let mut stream = TcpStream::connect(address).context("cannot connect to the baseline")?;
    stream.write_all(&[1]).context("cannot send the request to the baseline")?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut remaining = bytes;
    while remaining > 0 {
        let length = stream.read(&mut buffer).context("cannot read from the baseline")?;
        ensure!(length > 0, "the baseline ended early");
        remaining = remaining.saturating_sub(length);
    }
    let elapsed = begin.elapsed();

    sender
        .join()
        .map_err(|_| anyhow::anyhow!("the baseline's sender thread panicked"))?
        .context("the baseline cannot send its response")?;
    Ok(elapsed)
}

/// An incremental decoder for `Transfer-Encoding: chunked`.
#[derive(Debug, Default)]
pub struct Chunks {
    /// Bytes remaining in the current chunk.
    remaining: usize,
    /// Bytes received so far of the line that states the next chunk's size.
    line: Vec<u8>,
}

impl Chunks {
    /// Decodes the received bytes in `piece` and appends the chunk data to `content`.
    pub fn decode(&mut self, mut piece: &[u8], content: &mut Vec<u8>) -> Result<()> {
        while !piece.is_empty() {
            if self.remaining > 0 {
                let (data, rest) = piece.split_at(self.remaining.min(piece.len()));
                content.extend_from_slice(data);
                self.remaining -= data.len();
                piece = rest;
                continue;
            }

            let (byte, rest) = piece.split_at(1);
            piece = rest;
            self.line.extend_from_slice(byte);
            if !self.line.ends_with(b"\n") {
                continue;
            }

            let line = std::mem::take(&mut self.line);
            let text = std::str::from_utf8(&line).context("the chunk size is not UTF-8")?.trim();
            // The CRLF after a chunk appears as an empty line.
            if !text.is_empty() {
                self.remaining = usize::from_str_radix(text, 16)
                    .with_context(|| format!("invalid chunk size `{text}`"))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_chunks_at_any_split() {
        let wire = b"3\r\nabc\r\nA\r\n0123456789\r\n0\r\n\r\n";
        for split_size in 1..wire.len() {
            let mut chunks = Chunks::default();
            let mut content = Vec::new();
            for piece in wire.chunks(split_size) {
                chunks.decode(piece, &mut content).unwrap();
            }
            assert_eq!(
                content, b"abc0123456789",
                "wrong content when the input is split every {split_size} bytes"
            );
        }

        Chunks::default().decode(b"x\r\n", &mut Vec::new()).unwrap_err();
    }

    #[test]
    fn loopback_baseline_transfers_all_bytes() {
        loopback_baseline(3 * BUFFER_BYTES + 1).unwrap();
    }
}
