//! A host, and agents that consist of only their networks.

use std::fs::{self, File};
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, join};
use mezzo_agent_network::{
    BRIDGE, Bandwidth, Config, DnsClients, FAMILY, Membership, Namespace, Networks, PortMapping,
    Protocol, Request, Services,
};
use mezzo_store::{Layout, Store};
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Runtime;
use tracing::{Dispatch, dispatcher};

use crate::node::{Node, ip, transfer, wait_until};

/// Private network and mount namespaces for the calling thread and the threads that it starts.
pub struct Machine {
    pub host: Node,
    /// False turns [`Config::fast_path`] off for all agents.
    pub has_ebpf: bool,
    directory: TempDir,
}

impl Machine {
    pub fn new() -> Machine {
        let host = Node::unshare();
        let directory = TempDir::new().unwrap();
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        host.sh(&format!(
            "mount --make-rslave /; mount -t tmpfs tmpfs {}; ip link set lo up; echo 0 | tee /proc/sys/net/ipv?/conf/all/forwarding",
            directory.path().display()
        ));
        Machine { host, has_ebpf: true, directory }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// Connects another machine, which knows only the addresses 192.0.2.1 and 2001:db8::1 of the
    /// host. Its own addresses end with 2.
    pub fn remote(&self) -> Node {
        let remote = self.host.run(Node::unshare);
        self.host.sh(&format!("ip link add wire type veth peer name wire netns {}", remote.path()));
        for (node, number) in [(&self.host, 1), (&remote, 2)] {
            node.sh(&format!(
                "echo 0 >/proc/sys/net/ipv6/conf/wire/accept_dad; ip link set wire up
                 ip address add 192.0.2.{number}/24 dev wire; ip address add 2001:db8::{number}/64 dev wire"
            ));
        }
        remote
    }

    pub fn agent(&self, config: Config) -> Agent {
        self.start("agent", config, &[])
    }

    /// Starts or restarts the agent `name`, which logs to the file `log`.
    pub fn start(&self, name: &str, config: Config, live: &[&str]) -> Agent {
        self.start_on(&self.host, name, config, live)
    }

    /// Like [`start`](Self::start), but in the network namespace of `host`.
    pub fn start_on(&self, host: &Node, name: &str, config: Config, live: &[&str]) -> Agent {
        let namespace = host.namespace.try_clone().unwrap();
        let log = File::options().create(true).append(true).open(self.path("log")).unwrap();
        let log =
            Dispatch::new(tracing_subscriber::fmt().with_ansi(false).with_writer(log).finish());
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .on_thread_start(move || {
                setns(&namespace, CloneFlags::CLONE_NEWNET).unwrap();
                std::mem::forget(dispatcher::set_default(&log));
            })
            .enable_all()
            .build()
            .unwrap();

        let config = Config { fast_path: config.fast_path && self.has_ebpf, ..config };
        let store = Store::open(self.path(name), &Layout::new("agent", 1, [FAMILY])).unwrap();
        let pins = self.path(&format!("{name}-pins"));
        let live = live.iter().map(|id| id.to_string()).collect();
        let networks = runtime.block_on(Networks::recover(
            config,
            store.clone(),
            pins.clone(),
            Arc::new(Greeter),
            &live,
        ));
        Agent { networks: networks.unwrap(), runtime, store, pins }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        eprint!("{}", self.read("log"));
        umount2(self.directory.path(), MntFlags::MNT_DETACH).unwrap();
    }
}

/// Dropping an agent closes its sockets without any cleanup, as a crash does.
pub struct Agent {
    pub networks: Networks,
    pub runtime: Runtime,
    store: Store,
    pins: PathBuf,
}

impl Agent {
    #[track_caller]
    pub fn attach(&self, id: &str, request: Request) -> Node {
        let (attachment, namespace) =
            self.runtime.block_on(self.networks.attach(id, request)).unwrap();
        Node { namespace, attachment }
    }

    #[track_caller]
    pub fn assert_fails(&self, id: &str, request: Request, reason: &str) {
        let error = self.runtime.block_on(self.networks.attach(id, request)).unwrap_err();
        self.detach(id);
        let message = mezzo_telemetry::chain(&error).to_string();
        assert!(message.contains(reason), "{message}");
    }

    pub fn detach(&self, id: &str) {
        self.runtime.block_on(self.networks.detach(id));
    }

    pub fn shut_down(self) {
        self.runtime.block_on(self.networks.shut_down(false));
    }

    /// Returns whether the agent has neither records nor pinned namespaces.
    pub fn is_empty(&self) -> bool {
        self.store.scan(FAMILY, b"").count() + self.pins.read_dir().into_iter().flatten().count()
            == 0
    }
}

/// Answers every client with the name of the service.
struct Greeter;

impl Services for Greeter {
    fn serve_dns(
        &self,
        _: DnsClients<'_>,
        udp: UdpSocket,
        tcp: TcpListener,
    ) -> BoxFuture<'static, ()> {
        let datagrams = async move {
            while let Ok((_, peer)) = udp.recv_from(&mut [0]).await {
                udp.send_to(b"dns", peer).await.unwrap();
            }
        };
        join(datagrams, greet(tcp, "dns".to_owned())).map(drop).boxed()
    }

    fn serve_api(&self, id: &str, listener: TcpListener, _: Namespace) -> BoxFuture<'static, ()> {
        greet(listener, format!("api of {id}")).boxed()
    }
}

async fn greet(listener: TcpListener, greeting: String) {
    while let Ok((mut stream, _)) = listener.accept().await {
        stream.write_all(greeting.as_bytes()).await.unwrap();
    }
}

pub fn dual_stack() -> Config {
    Config { bridge_subnet_v6: "fd00:1::/64".parse().ok(), ..Config::default() }
}

/// Returns a request that maps each host port to port 80, for TCP and UDP.
pub fn network(name: &str, host_ports: &[u16]) -> Request {
    let mappings = |&host_port| {
        [Protocol::Tcp, Protocol::Udp].map(|protocol| PortMapping {
            host_ip: None,
            host_port,
            container_port: 80,
            protocol,
        })
    };
    let ports = host_ports.iter().flat_map(mappings).collect();
    Request {
        networks: vec![Membership { name: name.to_owned(), ports, ..Membership::default() }],
        ..Request::default()
    }
}

pub fn bridge(host_ports: &[u16]) -> Request {
    network(BRIDGE, host_ports)
}

/// Restricts the mappings of `request` to one address of the host.
pub fn on_address(address: &str, mut request: Request) -> Request {
    for mapping in &mut request.networks[0].ports {
        mapping.host_ip = Some(ip(address));
    }
    request
}

pub const LIMITS: Bandwidth = Bandwidth {
    inbound_bytes_per_second: NonZeroU64::new(2_000_000),
    outbound_bytes_per_second: NonZeroU64::new(1_000_000),
};

/// Measures both directions of a container with [`LIMITS`] and the host port 8000. The lower bounds
/// allow for a busy machine.
pub fn assert_limited(host: &Node, container: &Node) {
    wait_until("both directions reach their lower bounds", || {
        let (outside, inside) = host.stream_to((ip("127.0.0.1"), 8000), container);
        let inbound = transfer(&outside, &inside);
        let outbound = transfer(&inside, &outside);
        eprintln!("{inbound} bytes per second inbound, {outbound} outbound");
        assert!(inbound < 2.1e6 && outbound < 1.05e6);
        inbound >= 0.3e6 && outbound >= 0.15e6
    });
}
