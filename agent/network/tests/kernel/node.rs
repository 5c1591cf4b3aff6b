//! Commands and traffic in a network namespace.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use mezzo_agent_network::{Attachment, Protocol};
use nix::sched::{CloneFlags, setns, unshare};

/// Limit for waits that should succeed.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// A network namespace: the host, a container or another machine. Its code runs with all
/// capabilities.
pub struct Node {
    pub namespace: OwnedFd,
    pub attachment: Attachment,
}

impl Node {
    /// Moves the calling thread into a new namespace.
    pub fn unshare() -> Node {
        unshare(CloneFlags::CLONE_NEWNET).expect("this test needs root");
        let namespace = File::open("/proc/thread-self/ns/net").unwrap().into();
        Node { namespace, attachment: Attachment::default() }
    }

    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.namespace.as_raw_fd())
    }

    pub fn addresses(&self) -> &[IpAddr] {
        &self.attachment.interfaces[0].addresses
    }

    pub fn ip(&self) -> IpAddr {
        self.addresses()[0]
    }

    pub fn gateway(&self) -> IpAddr {
        self.attachment.interfaces[0].gateway.unwrap()
    }

    pub fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let enter = || setns(&self.namespace, CloneFlags::CLONE_NEWNET).map(|()| work());
        thread::scope(|scope| scope.spawn(enter).join()).unwrap().unwrap()
    }

    /// Runs a shell script that must succeed, and returns its output.
    #[track_caller]
    pub fn sh(&self, script: &str) -> String {
        let output = self.run(|| Command::new("sh").args(["-ec", script]).output()).unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Returns the names of the links other than `lo`. Omits the idle tunnels that some kernels put
    /// into every namespace.
    pub fn links(&self) -> Vec<String> {
        let lines = self.sh("for kind in bridge veth ifb; do ip -brief link show type $kind; done");
        lines.lines().filter_map(|line| line.split([' ', '@']).next()).map(str::to_owned).collect()
    }

    /// Binds a UDP socket.
    #[track_caller]
    pub fn udp(&self, address: IpAddr, port: u16) -> UdpSocket {
        // A new IPv6 address takes a moment to become usable.
        let socket = eventually("the address can be bound", || {
            self.run(|| UdpSocket::bind((address, port))).ok()
        });
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        socket
    }

    pub fn connect(&self, target: impl Into<SocketAddr>) -> io::Result<TcpStream> {
        let target = target.into();
        let stream = self.run(|| TcpStream::connect_timeout(&target, TIMEOUT))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    /// Returns everything that the TCP server at `target` sends.
    #[track_caller]
    pub fn fetch(&self, target: impl Into<SocketAddr>) -> String {
        io::read_to_string(self.connect(target).unwrap()).unwrap()
    }

    /// Sends a request to `target`, and has `server` answer it at port 80. Returns the client's
    /// address as the server sees it.
    #[track_caller]
    pub fn reach(&self, protocol: Protocol, target: (IpAddr, u16), server: &Node) -> IpAddr {
        let peer = match protocol {
            Protocol::Tcp => self.stream_to(target, server).1.peer_addr().unwrap(),
            Protocol::Udp => {
                let client = self.udp(ip("::"), 0);
                let server = server.udp(ip("::"), 80);
                client.connect(target).unwrap();

                client.send(b"request").unwrap();
                let (_, peer) = server.recv_from(&mut []).unwrap();
                server.send_to(b"reply", peer).unwrap();
                assert_eq!(receive(&client), "reply");
                peer
            }
        };
        peer.ip().to_canonical()
    }

    /// Returns both ends of a connection to `target` that `server` accepts at port 80.
    #[track_caller]
    pub fn stream_to(&self, target: (IpAddr, u16), server: &Node) -> (TcpStream, TcpStream) {
        let listener =
            eventually("port 80 is free", || server.run(|| TcpListener::bind("[::]:80")).ok());
        socket2::SockRef::from(&listener).set_read_timeout(Some(TIMEOUT)).unwrap();
        (self.connect(target).unwrap(), listener.accept().unwrap().0)
    }
}

pub fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

#[track_caller]
pub fn receive(socket: &UdpSocket) -> String {
    let mut buffer = [0; 100];
    let length = socket.recv(&mut buffer).unwrap();
    String::from_utf8_lossy(&buffer[..length]).into_owned()
}

/// Sends a megabyte through a connection, and returns the rate in bytes per second.
pub fn transfer(mut from: &TcpStream, mut to: &TcpStream) -> f64 {
    const BYTES: usize = 1_000_000;
    let begin = Instant::now();
    from.set_write_timeout(Some(TIMEOUT)).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| from.write_all(&vec![0; BYTES]).unwrap());
        to.read_exact(&mut vec![0; BYTES]).unwrap();
    });
    BYTES as f64 / begin.elapsed().as_secs_f64()
}

#[track_caller]
pub fn eventually<T>(condition: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let begin = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(begin.elapsed() < TIMEOUT, "timed out waiting until {condition}");
        thread::sleep(Duration::from_millis(20));
    }
}

#[track_caller]
pub fn wait_until(condition: &str, mut holds: impl FnMut() -> bool) {
    eventually(condition, || holds().then_some(()));
}
