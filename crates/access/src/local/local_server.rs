//! Protects credentials from programs that have taken the port of a local server.
//!
//! While a master restarts, a task or another local user can bind its port. Without TLS a client
//! cannot distinguish such a program from the master, and would send it a secret or token. The
//! client therefore first checks which user runs the server.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use nix::unistd::{Uid, User};
use tokio::net::TcpStream;

use crate::local::socket_owner::{SocketAddresses, SocketOwner, TrustedUsers};

/// Environment variable that names the Unix user that runs the master. Clients and agents trust a
/// local server that runs as this user.
const MASTER_USER: &str = "MEZZO_MASTER_USER";

/// The user that runs the master when Mezzo is installed from its OS package. Clients trust this
/// user by default. That is safe, because agents installed from the package never run tasks as this
/// user.
const PACKAGED_USER: &str = "mezzo";

/// Time to wait for a local server to call `accept`. Until then, the kernel does not show which
/// user owns the server's end of the connection.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(2);

/// A local server runs as an untrusted user, so no credential is sent to it.
#[derive(Debug, thiserror::Error)]
#[error(
    "the process listening at {peer} may be an impostor: it runs as user {user}, who is not \
     trusted; stop that process, or set {MASTER_USER}={user} if your Mezzo server runs as that user"
)]
struct UntrustedServer {
    peer: SocketAddr,
    user: String,
}

/// Returns whether a connection failed because its server may be an impostor.
pub fn is_untrusted_peer(error: &(dyn Error + 'static)) -> bool {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    inner.is_some_and(|inner| inner.is::<UntrustedServer>())
        || error.source().is_some_and(is_untrusted_peer)
}

/// Checks the server of an unencrypted connection.
///
/// # Errors
/// The server is on this machine, and no trusted user runs it.
pub(crate) async fn check(stream: &TcpStream) -> io::Result<()> {
    // Only Linux reports the owner of a socket.
    if !Path::new("/proc/net/tcp").exists() {
        return Ok(());
    }

    let peer = stream.peer_addr()?;
    match SocketAddresses::server_owner(stream, ACCEPT_TIMEOUT).await? {
        SocketOwner::Remote => Ok(()),
        SocketOwner::User(user) if TrustedUsers::new(master_user()).contains(user) => Ok(()),
        SocketOwner::User(user) => {
            let untrusted = UntrustedServer { peer, user: name_of(user) };
            Err(io::Error::new(io::ErrorKind::PermissionDenied, untrusted))
        }
        SocketOwner::Unowned => {
            let timeout_secs = ACCEPT_TIMEOUT.as_secs();
            let problem = format!(
                "the process that listens at {peer} did not accept the connection within {timeout_secs} s"
            );
            Err(io::Error::new(io::ErrorKind::TimedOut, problem))
        }
    }
}

fn master_user() -> Option<u32> {
    let name = std::env::var(MASTER_USER).unwrap_or_else(|_| PACKAGED_USER.to_owned());
    let look_up_uid = || Some(User::from_name(&name).ok()??.uid.as_raw());
    name.parse().ok().or_else(look_up_uid)
}

fn name_of(user: u32) -> String {
    let found = User::from_uid(Uid::from_raw(user)).ok().flatten();
    found.map_or_else(|| user.to_string(), |user| user.name)
}
