//! A client that requests the page of an app.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};

/// The host name in all requests.
pub const HOST: &str = "web.example.org";
/// Time without an answer after which a request has failed.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// Requests `/` on a new connection.
///
/// # Errors
/// The server does not answer in time, or its status is not 200.
pub fn get_page(address: SocketAddr, connect_timeout: Duration) -> Result<()> {
    read_page(address, connect_timeout).map(drop)
}

/// Like [`get_page`], but returns the whole response.
pub fn read_page(address: SocketAddr, connect_timeout: Duration) -> Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, connect_timeout)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {HOST}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "the response is {response:?}");
    Ok(response)
}
