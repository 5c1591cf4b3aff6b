//! Finds the user that owns the other end of a local TCP connection.
//!
//! Without certificates or credentials, only the port number identifies a daemon, and a task can bind any free
//! port. However, `/proc/net/tcp` lists the owner of each socket.
//!
//! Connections that are closed or not yet accepted are listed with user 0 and inode 0, so a socket counts as
//! owned only if it has an inode. A socket that is not listed at all may still be local: with SYN cookies, a server can
//! keep its end of a connection out of the table until the client has looked.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use nix::unistd::geteuid;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::local_address::is_local_address;

/// Initial delay between checks while the server has not accepted the connection. Doubles after each check.
const PAUSE: Duration = Duration::from_millis(1);

/// The state of a listening socket, as `/proc/net/tcp` shows it.
const LISTEN: &str = "0A";

/// Addresses of both ends of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketAddresses {
    pub own: SocketAddr,
    pub peer: SocketAddr,
}

/// The user of the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SocketOwner {
    /// The id of a user of this machine.
    User(u32),
    /// The other end is on another machine.
    Remote,
    /// The other end is on this machine, but no process owns the socket: the connection was never accepted, or is
    /// closed.
    Nobody,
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
        Ok(Self { own: stream.local_addr()?, peer: stream.peer_addr()? })
    }

    /// Finds the user that owns the other end, which is a client.
    ///
    /// # Errors
    /// `/proc/net/tcp` cannot be read.
    pub async fn client_owner(self) -> io::Result<SocketOwner> {
        self.peer_owner(Peer::Client, Duration::ZERO).await
    }

    async fn peer_owner(self, kind: Peer, max_wait: Duration) -> io::Result<SocketOwner> {
        let deadline = Instant::now() + max_wait;
        let mut pause = PAUSE;
        loop {
            let look = tokio::task::spawn_blocking(move || self.find_owner(kind));
            match look.await.map_err(io::Error::other)?? {
                SocketOwner::Nobody if Instant::now() + pause < deadline => sleep(pause).await,
                owner => return Ok(owner),
            }
            pause *= 2;
        }
    }

    /// Finds the user that owns the server's end of `stream`. Waits up to `max_wait` for the server to accept the
    /// connection.
    ///
    /// # Errors
    /// The server has closed the connection, or `/proc/net/tcp` cannot be read.
    pub async fn server_owner(stream: &TcpStream, max_wait: Duration) -> io::Result<SocketOwner> {
        let closed = async {
            match stream.peek(&mut [0]).await {
                Ok(0) => io::ErrorKind::ConnectionReset.into(),
                // The server has sent data, so the connection is open. Never finish, so that `peer_owner` wins the
                // `select!` below.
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
        let (own, peer) = (canonical(self.own), canonical(self.peer));
        let mut files = Vec::with_capacity(2);
        if let (IpAddr::V4(own_ip), IpAddr::V4(peer_ip)) = (own.ip(), peer.ip()) {
            files.push(("/proc/thread-self/net/tcp", own, peer));
            // Dual-stack sockets are listed in `tcp6`, with IPv4-mapped addresses.
            let mapped = |ip: Ipv4Addr, port| SocketAddr::new(ip.to_ipv6_mapped().into(), port);
            let (own, peer) = (mapped(own_ip, own.port()), mapped(peer_ip, peer.port()));
            files.push(("/proc/thread-self/net/tcp6", own, peer));
        } else {
            files.push(("/proc/thread-self/net/tcp6", own, peer));
        }
        let mut is_here = own.ip() == peer.ip() || own.ip().is_loopback();
        for (path, own, peer) in files {
            let table = match File::open(path) {
                Ok(table) => BufReader::new(table),
                // The table `tcp6` is missing if the kernel has no IPv6.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            match find(table, own, peer)? {
                Some(Socket { inode: 0, .. }) => is_here = true,
                // The kernel itself accepts the connections of some protocols, such as SMC, so that they seem to belong
                // to root. The listening socket shows the real user.
                Some(Socket { user: 0, listener, .. }) if kind == Peer::Server => {
                    return Ok(listener.map_or(SocketOwner::Nobody, SocketOwner::User));
                }
                Some(Socket { user, .. }) => return Ok(SocketOwner::User(user)),
                None => {}
            }
        }
        let is_here = is_here || is_local_address(peer.ip())?;
        Ok(if is_here { SocketOwner::Nobody } else { SocketOwner::Remote })
    }
}

/// Converts an IPv4-mapped IPv6 address to IPv4.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[derive(Debug, PartialEq, Eq)]
struct Socket {
    user: u32,
    inode: u64,
    /// The owner of the socket that listens at this socket's address. Root counts only if no other user listens there.
    listener: Option<u32>,
}

/// Finds the peer's end of the connection in a socket table: the row with local address `peer` and remote
/// address `own`.
fn find(table: impl BufRead, own: SocketAddr, peer: SocketAddr) -> io::Result<Option<Socket>> {
    let wanted = format!(" {} {} ", shown(peer), shown(own));
    let any =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let listening = [peer, SocketAddr::new(any, peer.port())]
        .map(|local| format!(" {} {} {LISTEN} ", shown(local), shown(SocketAddr::new(any, 0))));
    let mut listener = None;
    // The table lists the listening sockets first.
    for line in table.lines() {
        let line = line?;
        let is_listener = listening.iter().any(|row| line.contains(row));
        if !is_listener && !line.contains(&wanted) {
            continue;
        }
        // The columns are: sl, local, remote, state, queues, timer, retransmits, uid, timeout, inode, …
        let mut fields = line.split_ascii_whitespace().skip(7);
        let user = fields.next().and_then(|user| user.parse().ok());
        let inode = fields.nth(1).and_then(|inode| inode.parse().ok());
        let (Some(user), Some(inode)) = (user, inode) else {
            return Err(io::Error::other(format!(
                "could not parse a line of /proc/net/tcp or /proc/net/tcp6: '{line}'"
            )));
        };
        if !is_listener {
            return Ok(Some(Socket { user, inode, listener }));
        }
        listener = listener.max(Some(user));
    }
    Ok(None)
}

/// Formats an address as in `/proc/net/tcp`: 32-bit words in native byte order.
fn shown(address: SocketAddr) -> String {
    let word = |bytes: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(bytes));
    let ip = match address.ip() {
        IpAddr::V4(ip) => word(ip.octets()),
        IpAddr::V6(ip) => {
            let [a, b, c, d, e, f, g, h, i, j, k, l, m, n, o, p] = ip.octets();
            [[a, b, c, d], [e, f, g, h], [i, j, k, l], [m, n, o, p]].map(word).concat()
        }
    };
    format!("{ip}:{:04X}", address.port())
}

/// Local users that are trusted without certificates or credentials: root, the user of this process, and
/// optionally a user named by the operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrustedUsers {
    own: u32,
    named: Option<u32>,
}

impl TrustedUsers {
    pub fn new(named: Option<u32>) -> Self {
        Self { own: geteuid().as_raw(), named }
    }

    pub fn contains(self, user: u32) -> bool {
        user == 0 || user == self.own || Some(user) == self.named
    }
}

#[cfg(test)]
mod tests {
    use socket2::{Domain, Type};
    use tokio::net::TcpListener;

    use super::*;
    use crate::local_address::tests::with_secondary_addresses;

    /// Opens a connection, and returns the owner of the server's socket as the client sees it before and after the
    /// server calls `accept`.
    async fn looked_up(listen: &str, dial: &str) -> (SocketOwner, SocketOwner) {
        let listener = TcpListener::bind((listen, 0)).await.expect("listens");
        let port = listener.local_addr().expect("an address").port();
        let client = TcpStream::connect((dial, port)).await.expect("connects");
        let ends = SocketAddresses::of(&client).expect("connected");
        let before = ends.find_owner(Peer::Server).expect("reads");
        let (server, _) = listener.accept().await.expect("accepts");
        let after = ends.peer_owner(Peer::Server, Duration::from_secs(60)).await.expect("reads");
        let seen_by_server = SocketAddresses::of(&server).expect("connected").client_owner().await;
        assert_eq!(seen_by_server.expect("reads"), after, "{listen} {dial}");
        (before, after)
    }

    #[tokio::test]
    async fn finds_the_user_of_an_accepted_connection() {
        let own = SocketOwner::User(geteuid().as_raw());
        for (listen, dial) in [("127.0.0.1", "127.0.0.1"), ("::1", "::1"), ("::", "127.0.0.1")] {
            // Until the server accepts the connection, the kernel lists the server's socket with user 0 and no inode.
            assert_eq!(
                looked_up(listen, dial).await,
                (SocketOwner::Nobody, own),
                "{listen} {dial}"
            );
        }
    }

    /// The attack: a user listens with `AF_SMC`, and the kernel accepts the TCP connections as root. Not every kernel has
    /// SMC, so this test accepts them as root itself.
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

    #[tokio::test]
    async fn closed_connection_has_no_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let address = listener.local_addr().expect("an address");
        let client = TcpStream::connect(address).await.expect("connects");
        let (server, _) = listener.accept().await.expect("accepts");
        let ends = SocketAddresses::of(&server).expect("connected");
        drop(client);
        assert_eq!(ends.find_owner(Peer::Client).expect("reads"), SocketOwner::Nobody);
    }

    /// The attack: a local program uses a secondary address, and keeps its socket out of the kernel's table while it is
    /// being checked. It then passed as a program on another machine, which is not checked at all.
    #[test]
    fn hidden_socket_on_a_secondary_address_is_not_remote() {
        with_secondary_addresses(|| {
            for (own, peer) in
                [("192.0.2.1:0", "192.0.2.2:0"), ("[2001:db8::1]:0", "[2001:db8::2]:0")]
            {
                let listener = std::net::TcpListener::bind(own).unwrap();
                let (own, peer) = (listener.local_addr().unwrap(), peer.parse().unwrap());
                let attacker =
                    socket2::Socket::new(Domain::for_address(peer), Type::STREAM, None).unwrap();
                attacker.bind(&peer.into()).unwrap();
                attacker.connect(&own.into()).unwrap();
                let (_accepted, peer) = listener.accept().unwrap();
                // A reset removes the attacker's socket from the table at once.
                attacker.set_linger(Some(Duration::ZERO)).unwrap();
                drop(attacker);
                assert_eq!(
                    SocketAddresses { own, peer }.find_owner(Peer::Client).unwrap(),
                    SocketOwner::Nobody
                );
            }
        });
    }

    /// Regression test: a master connected to a local server that exited before accepting. The master then waited four
    /// seconds to learn which user owned the server's socket, instead of failing at once.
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
            let ends = SocketAddresses {
                own: "192.0.2.1:5050".parse().expect("an address"),
                peer: "198.51.100.1:40000".parse().expect("an address"),
            };
            assert_eq!(ends.find_owner(Peer::Client).expect("reads"), SocketOwner::Remote);
        });
    }

    #[test]
    fn trusts_root_itself_and_the_named_user() {
        let trusted = TrustedUsers { own: 1000, named: Some(990) };
        assert!([0, 1000, 990].into_iter().all(|user| trusted.contains(user)));
        assert!(!trusted.contains(65534));
        assert!(!TrustedUsers { own: 0, named: None }.contains(990));
    }
}
