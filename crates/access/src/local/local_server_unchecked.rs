//! Replaces `local_server` on systems other than Linux. They do not report the owner of a socket,
//! and run no daemon whose port a task could take.

use std::error::Error;
use std::io;

use tokio::net::TcpStream;

/// Returns `false`, because [`check`] refuses no server.
pub fn is_untrusted_peer(_: &(dyn Error + 'static)) -> bool {
    false
}

/// Accepts every server.
pub(crate) async fn check(_: &TcpStream) -> io::Result<()> {
    Ok(())
}
