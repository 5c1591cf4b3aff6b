//! Forwards one TCP connection.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, TcpStream};

use crate::failed;

/// The default capacity of a pipe.
const BUFFER_BYTES: usize = 64 << 10;

/// Copies in both directions until the server has closed its side.
pub(crate) fn forward(port: u16, stdout: impl Write) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
        .or_else(|error| TcpStream::connect((Ipv6Addr::LOCALHOST, port)).map_err(|_| error))
        .map_err(failed("connect to the task's port", port))?;
    server.set_nodelay(true)?;
    let requests = server.try_clone()?;
    // The result is not needed, because a broken connection also ends the other direction.
    std::thread::Builder::new()
        .spawn(move || copy(io::stdin(), &requests).and(requests.shutdown(Shutdown::Write)))?;
    copy(server, stdout)
}

/// Replaces `io::copy`, which uses splice(2). That call locks the pipe while it waits for the
/// socket, and would thus block the process at the pipe's other end.
fn copy(mut from: impl Read, mut to: impl Write) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let length @ 1.. = from.read(&mut buffer)? {
        to.write_all(&buffer[..length])?;
    }
    Ok(())
}
