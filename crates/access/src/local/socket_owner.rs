//! Finds the user that owns the other end of a local TCP connection.
//!
//! Without certificates or credentials, only the port number identifies a daemon, and a task can
//! bind any free port. However, `/proc/net/tcp` lists the owner of each socket.
//!
//! Connections that are closed or not yet accepted are listed with user 0 and inode 0, so a socket
//! counts as owned only if it has an inode. A socket that is not listed at all may still be local:
//! with SYN cookies, a server can keep its end of a connection out of the table until the client
//! has looked.
//!
//! With the kernel module `smc`, a local user can pose as root: an SMC connection seems to belong
//! to root if its listener has closed before the client checks. Certificates prevent that, and so
//! does `install smc /bin/false` in `/etc/modprobe.d`. A proxy that runs as root also passes for a
//! master.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use nix::sys::stat::fstat;
use nix::unistd::geteuid;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::local::local_address::is_local_address;
#[cfg(feature = "server")]
use crate::local::socket_diagnostics;
use crate::local::socket_table;

/// Initial delay between checks while the server has not accepted the connection. Doubles after
/// each check.
const INITIAL_DELAY: Duration = Duration::from_millis(1);

/// Addresses of both ends of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketAddresses {
    pub local: SocketAddr,
    pub peer: SocketAddr,
    /// The inode of this end's socket. It tells this connection from a later one with the same
    /// addresses.
    inode: u64,
}

/// The user of the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketOwner {
    /// The id of a user of this machine.
    User(u32),
    /// The other end is on another machine.
    Remote,
    /// The other end is on this machine, but no process owns the socket: the connection was never
    /// accepted, or is closed.
    Unowned,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peer {
    Client,
    Server,
}

impl SocketAddresses {
    /// Returns the local and the remote address of `stream`.
    ///
    /// # Errors
    /// The connection is closed.
    pub fn of(stream: &TcpStream) -> io::Result<Self> {
        Ok(Self {
            local: stream.local_addr()?,
            peer: stream.peer_addr()?,
            inode: fstat(stream)?.st_ino,
        })
    }

    /// Finds the user that owns the other end, which is a client.
    ///
    /// # Errors
    /// `/proc/net/tcp` cannot be read.
    pub async fn client_owner(self) -> io::Result<SocketOwner> {
        self.peer_owner(Peer::Client, Duration::ZERO).await
    }

    /// Finds the client's end, if a process owns it.
    #[cfg(feature = "server")]
    pub(super) fn client_socket(self) -> io::Result<Option<socket_diagnostics::Socket>> {
        let client = socket_diagnostics::find(self.peer, self.local)?;
        // As in `find_owner`, the addresses may belong to a later connection by now.
        let own = socket_diagnostics::find(self.local, self.peer)?;
        let is_same = own.is_some_and(|own| u64::from(own.inode) == self.inode);
        Ok(client.filter(|client| is_same && client.inode != 0))
    }

    async fn peer_owner(self, kind: Peer, max_wait: Duration) -> io::Result<SocketOwner> {
        let deadline = Instant::now() + max_wait;
        let mut pause = INITIAL_DELAY;
        loop {
            let lookup = tokio::task::spawn_blocking(move || self.find_owner(kind));
            match lookup.await.map_err(io::Error::other)?? {
                SocketOwner::Unowned if Instant::now() + pause < deadline => sleep(pause).await,
                owner => return Ok(owner),
            }
            pause *= 2;
        }
    }

    /// Finds the user that owns the server's end of `stream`. Waits up to `max_wait` for the server
    /// to accept the connection.
    ///
    /// # Errors
    /// The server has closed the connection, or `/proc/net/tcp` cannot be read.
    pub async fn server_owner(stream: &TcpStream, max_wait: Duration) -> io::Result<SocketOwner> {
        let closed = async {
            match stream.peek(&mut [0]).await {
                Ok(0) => io::ErrorKind::ConnectionReset.into(),
                // The server has sent data, so the connection is open. Never finish, so that
                // `peer_owner` wins the `select!` below.
                Ok(_) => std::future::pending().await,
                Err(error) => error,
            }
        };
        // Both arms are cancel-safe.
        tokio::select! {
            owner = Self::of(stream)?.peer_owner(Peer::Server, max_wait) => owner,
            error = closed => Err(error),
        }
    }

    fn find_owner(self, kind: Peer) -> io::Result<SocketOwner> {
        let Some(socket) = socket_table::find(self.peer, self.local)? else {
            let is_local =
                self.local.ip().to_canonical().is_loopback() || is_local_address(self.peer.ip())?;
            return Ok(if is_local { SocketOwner::Unowned } else { SocketOwner::Remote });
        };
        if socket.inode == 0 || socket.is_connecting {
            return Ok(SocketOwner::Unowned);
        }

        match kind {
            // The kernel itself accepts the connections of some protocols, such as SMC, so that
            // they seem to belong to root. The listening socket shows the real user. Do not wait
            // for one: it could be another program's.
            Peer::Server if socket.user == 0 => {
                socket.listener.map(SocketOwner::User).ok_or_else(|| {
                    io::Error::other(format!("the server at {} no longer listens", self.peer))
                })
            }
            Peer::Server => Ok(SocketOwner::User(socket.user)),
            // A client can reset its connection and then make a trusted program connect from the
            // same port. Check afterwards that the socket that was found still belongs to this
            // connection.
            Peer::Client => Ok(match socket_table::find(self.local, self.peer)? {
                Some(local_socket) if local_socket.inode == self.inode => {
                    SocketOwner::User(socket.user)
                }
                _ => SocketOwner::Unowned,
            }),
        }
    }
}

/// Local users that are trusted without certificates or credentials: root, the user of this
/// process, and optionally a user named by the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrustedUsers {
    own_uid: u32,
    configured: Option<u32>,
}

impl TrustedUsers {
    pub fn new(configured: Option<u32>) -> Self {
        Self { own_uid: geteuid().as_raw(), configured }
    }

    pub fn contains(self, user: u32) -> bool {
        user == 0 || user == self.own_uid || Some(user) == self.configured
    }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};
    use tokio::net::TcpListener;

    use super::*;
    use crate::local::local_address::tests::with_secondary_addresses;

    /// Opens a connection, and returns the owner of the server's socket as the client sees it
    /// before and after the server calls `accept`.
    async fn owners_around_accept(listen: &str, dial: &str) -> (SocketOwner, SocketOwner) {
        let listener = TcpListener::bind((listen, 0)).await.expect("listens");
        let port = listener.local_addr().expect("an address").port();
        let client = TcpStream::connect((dial, port)).await.expect("connects");
        let addresses = SocketAddresses::of(&client).expect("connected");
        let before = addresses.find_owner(Peer::Server).expect("reads");
        let (server, _) = listener.accept().await.expect("accepts");
        let after =
            addresses.peer_owner(Peer::Server, Duration::from_secs(60)).await.expect("reads");
        let seen_by_server = SocketAddresses::of(&server).expect("connected").client_owner().await;
        assert_eq!(seen_by_server.expect("reads"), after, "{listen} {dial}");
        (before, after)
    }

    #[tokio::test]
    async fn finds_the_user_of_an_accepted_connection() {
        let current_user = SocketOwner::User(geteuid().as_raw());
        for (listen, dial) in [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")] {
            // Until the server accepts the connection, the kernel lists the server's socket with
            // user 0 and no inode.
            assert_eq!(
                owners_around_accept(listen, dial).await,
                (SocketOwner::Unowned, current_user),
                "{listen} {dial}"
            );
        }
    }

    /// The attack: a user listens with `AF_SMC`, and the kernel accepts the TCP connections as
    /// root. Not every kernel has SMC, so this test accepts them as root itself.
    #[tokio::test]
    async fn connection_that_root_accepted_belongs_to_the_listening_user() {
        for (listen, dial) in
            [("127.0.0.1", "127.0.0.1"), ("0.0.0.0", "127.0.0.1"), ("::", "127.0.0.1")]
        {
            let listener = TcpListener::bind((listen, 0)).await.unwrap();
            nix::unistd::fchown(&listener, Some(65534.into()), None).expect("this test needs root");
            let client =
                TcpStream::connect((dial, listener.local_addr().unwrap().port())).await.unwrap();
            let _accepted = listener.accept().await.unwrap();
            let owner = SocketAddresses::server_owner(&client, Duration::from_secs(60)).await;
            assert_eq!(owner.unwrap(), SocketOwner::User(65534), "{listen}");
        }
    }

    /// The attack: as above, but the user stops listening, so that the real master can listen while
    /// the client waits.
    #[tokio::test]
    async fn fails_at_once_if_a_server_of_root_no_longer_listens() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let _accepted = listener.accept().await.unwrap();
        drop(listener);
        let owner = SocketAddresses::server_owner(&client, Duration::from_secs(5)).await;
        assert!(owner.unwrap_err().to_string().contains("no longer listens"));
    }

    /// The attack: a task sends a request and resets its connection. The agent then connects from
    /// the same port, for example for the task's health check.
    #[tokio::test]
    async fn later_connection_from_the_same_port_is_not_the_client() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = async |from: SocketAddr| {
            let client = socket2::Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            client.set_linger(Some(Duration::ZERO)).unwrap();
            client.bind(&from.into()).unwrap();
            client.connect(&listener.local_addr().unwrap().into()).unwrap();
            (client, listener.accept().await.unwrap().0)
        };

        // Use an address that no other test uses, so that the port stays free.
        let (attacker, server) = connect("127.0.7.7:0".parse().unwrap()).await;
        let addresses = SocketAddresses::of(&server).unwrap();
        drop(attacker);
        let _trusted = connect(addresses.peer).await;
        assert_eq!(addresses.client_owner().await.unwrap(), SocketOwner::Unowned);
    }

    #[tokio::test]
    async fn closed_connection_has_no_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let address = listener.local_addr().expect("an address");
        let client = TcpStream::connect(address).await.expect("connects");
        let (server, _) = listener.accept().await.expect("accepts");
        let addresses = SocketAddresses::of(&server).expect("connected");
        drop(client);
        assert_eq!(addresses.find_owner(Peer::Client).expect("reads"), SocketOwner::Unowned);
    }

    /// The attack: a local program uses a secondary address, and keeps its socket out of the
    /// kernel's table while it is being checked. It then passed as a program on another machine,
    /// which is not checked at all.
    #[test]
    fn hidden_socket_on_a_secondary_address_is_not_remote() {
        with_secondary_addresses(|| {
            for (local, peer) in
                [("192.0.2.1:0", "192.0.2.2:0"), ("[2001:db8::1]:0", "[2001:db8::2]:0")]
            {
                let listener = std::net::TcpListener::bind(local).unwrap();
                let local = listener.local_addr().unwrap();
                let peer = peer.parse().unwrap();
                let attacker =
                    socket2::Socket::new(Domain::for_address(peer), Type::STREAM, None).unwrap();
                attacker.bind(&peer.into()).unwrap();
                attacker.connect(&local.into()).unwrap();
                let (_accepted, peer) = listener.accept().unwrap();

                // A reset removes the attacker's socket from the table at once.
                attacker.set_linger(Some(Duration::ZERO)).unwrap();
                drop(attacker);
                assert_eq!(
                    SocketAddresses { local, peer, inode: 0 }.find_owner(Peer::Client).unwrap(),
                    SocketOwner::Unowned
                );
            }
        });
    }

    /// Regression test: a master connected to a local server that exited before accepting. The
    /// master then waited four seconds to learn which user owned the server's socket, instead of
    /// failing at once.
    #[tokio::test]
    async fn stops_waiting_when_server_exits() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let address = listener.local_addr().expect("an address");
        let client = TcpStream::connect(address).await.expect("connects");
        let owner = SocketAddresses::server_owner(&client, Duration::from_secs(600));
        let (owner, ()) = tokio::join!(owner, async {
            tokio::task::yield_now().await;
            drop(listener);
        });
        let error = owner.expect_err("the lookup should fail for a closed socket");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }

    #[test]
    fn sockets_of_other_machines_are_not_found() {
        with_secondary_addresses(|| {
            let addresses = SocketAddresses {
                local: "192.0.2.1:5050".parse().expect("an address"),
                peer: "198.51.100.1:40000".parse().expect("an address"),
                inode: 0,
            };
            assert_eq!(addresses.find_owner(Peer::Client).expect("reads"), SocketOwner::Remote);
        });
    }

    #[test]
    fn trusts_root_itself_and_the_named_user() {
        let trusted = TrustedUsers { own_uid: 1000, configured: Some(990) };
        assert!([0, 1000, 990].into_iter().all(|user| trusted.contains(user)));
        assert!(!trusted.contains(65534));
        assert!(!TrustedUsers { own_uid: 0, configured: None }.contains(990));
    }
}
