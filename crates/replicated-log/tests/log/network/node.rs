//! A test node that communicates over loopback. It applies each committed payload by storing the
//! payload as a key.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use mezzo_replicated_log::grpc::{Peers, service};
use mezzo_replicated_log::{Config, FAMILIES, Log, LogEvent, StateFamilies, Status, Transport};
use mezzo_store::{Batch, Layout, Store};
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Endpoint, Server};

const STATE: &str = "state";
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A test node. It applies each committed payload by storing the payload as a key.
pub struct Node {
    runtime: Option<Runtime>,
    peers: Peers,
    /// The log handle, shared with the thread that applies the log's events. Removing the handle
    /// stops the log.
    log: Arc<Mutex<Option<Log>>>,
    store: Store,
    consumer: Option<std::thread::JoinHandle<()>>,
    committed_tokens: mpsc::Receiver<u64>,
}

/// A node's client and server configuration.
pub struct Wiring {
    pub endpoints: BTreeMap<u64, Endpoint>,
    pub server: Server,
    pub bootstrap_data: Vec<u8>,
}

pub type Addresses = BTreeMap<u64, SocketAddr>;

impl Wiring {
    pub fn plain(addresses: &Addresses) -> Self {
        let endpoint = |(id, address): (&u64, &SocketAddr)| {
            (*id, Endpoint::from_shared(format!("http://{address}")).expect("an address"))
        };
        let endpoints = addresses.iter().map(endpoint).collect();
        Self { endpoints, server: Server::builder(), bootstrap_data: Vec::new() }
    }
}

/// Returns a listener and its address for each node id.
pub fn listeners(ids: &[u64]) -> (BTreeMap<u64, TcpListener>, Addresses) {
    let listeners = BTreeMap::from_iter(ids.iter().map(|id| (*id, listen("127.0.0.1:0"))));
    let address =
        |(id, listener): (&u64, &TcpListener)| (*id, listener.local_addr().expect("known"));
    let addresses = listeners.iter().map(address).collect();
    (listeners, addresses)
}

pub fn listen(address: &str) -> TcpListener {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        match TcpListener::bind(address) {
            Ok(listener) => return listener,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
}

impl Node {
    pub fn start(
        id: u64,
        founders: &[u64],
        dir: &Path,
        wiring: Wiring,
        listener: TcpListener,
    ) -> Self {
        let Wiring { endpoints, mut server, bootstrap_data } = wiring;
        let store = Store::open(dir, &Layout::new("test", 1, FAMILIES.into_iter().chain([STATE])));
        let store = store.expect("opens");
        let applied = store.get(STATE, "").expect("reads");
        let applied =
            applied.map_or(0, |value| u64::from_be_bytes(value.try_into().expect("eight bytes")));

        let config = Config {
            founders: founders.to_vec(),
            bootstrap_data,
            state: Some(StateFamilies { families: vec![STATE], applied: (STATE, b"") }),
            retain_bytes: 500,
            // Use a long election timeout, so that the timeout cannot be the cause of a failover in
            // the tests.
            election_ticks: 5000,
            ..Config::new(id)
        };

        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .expect("a runtime");

        let handle = runtime.handle().clone();
        let mut created_peers = None;
        let (log, mut events) = Log::start_with(store.clone(), &config, applied, |inbox| {
            let peers = Peers::new(inbox, handle);
            created_peers = Some(peers.clone());
            for (id, endpoint) in endpoints {
                peers.set(id, endpoint.connect_timeout(Duration::from_secs(1)));
            }
            Box::new(peers) as Box<dyn Transport>
        })
        .expect("starts");

        let inbox = log.inbox();
        runtime.spawn(async move {
            listener.set_nonblocking(true).expect("a socket");
            let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
            let router = server.add_service(service(inbox));
            router.serve_with_incoming(TcpListenerStream::new(listener)).await.expect("serves");
        });

        let (token_sender, committed_tokens) = mpsc::channel();
        let log = Arc::new(Mutex::new(Some(log)));
        let shared = (store.clone(), Arc::clone(&log));
        let consumer = std::thread::spawn(move || {
            let (store, log) = shared;
            while let Some(event) = events.blocking_recv() {
                match event {
                    LogEvent::Committed { index, payload, token, .. } => {
                        let batch = Batch::new().put(STATE, payload, "").put(
                            STATE,
                            "",
                            index.to_be_bytes(),
                        );
                        store.write_derived(batch).expect("writes");
                        if let Some(log) = &*log.lock() {
                            log.applied(index);
                        }
                        // The test may have stopped listening.
                        let _ = token_sender.send(token.unwrap_or(0));
                    }
                    LogEvent::Restoring { hold } => hold.release(),
                    LogEvent::Failed { error } => panic!("{error:?}"),
                    _ => {}
                }
            }
        });

        let peers = created_peers.expect("made");
        Self {
            runtime: Some(runtime),
            peers,
            log,
            store,
            consumer: Some(consumer),
            committed_tokens,
        }
    }

    pub fn log(&self) -> Log {
        self.log.lock().clone().expect("the node should be running")
    }

    /// Sets the addresses of the other nodes.
    pub fn connect(&self, addresses: &Addresses) {
        for (id, endpoint) in Wiring::plain(addresses).endpoints {
            self.peers.set(id, endpoint);
        }
    }

    /// Closes this node's outgoing connection to node `id`.
    pub fn disconnect(&self, id: u64) {
        self.peers.remove(id);
    }

    pub fn status(&self) -> Status {
        self.log().status()
    }

    pub fn has(&self, payload: &str) -> bool {
        self.store.get(STATE, payload).expect("reads").is_some()
    }

    /// Proposes a payload and waits until it is committed.
    pub fn commit(&self, token: u64) {
        self.log().propose(token, payload(token).into_bytes()).expect("runs");
        let deadline = Instant::now() + TEST_TIMEOUT;
        while self.committed_tokens.recv_timeout(TEST_TIMEOUT).expect("events") != token {
            assert!(Instant::now() < deadline);
        }
    }

    /// Stops the node's thread and closes all its sockets at once.
    pub fn kill(mut self) {
        if let Some(runtime) = self.runtime.take() {
            // A handler may hold the store. A thread that closes RocksDB while the process exits
            // would abort it.
            runtime.shutdown_timeout(TEST_TIMEOUT);
        }
        self.log.lock().take();
        self.consumer.take().expect("the consumer thread should exist").join().expect("ends");
    }
}

pub fn payload(token: u64) -> String {
    format!("payload {token}")
}

pub fn wait_until(description: &str, mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + TEST_TIMEOUT;
    while !done() {
        assert!(Instant::now() < deadline, "timed out waiting for {description}");
        std::thread::yield_now();
    }
}

pub fn leader_of(nodes: &BTreeMap<u64, Node>) -> u64 {
    let mut leader = 0;
    wait_until("a leader", || {
        let leads = |(id, node): (&u64, &Node)| node.status().leading.map(|_| *id);
        leader = nodes.iter().find_map(leads).unwrap_or(0);
        leader != 0
    });
    leader
}

/// Waits until all `nodes` follow one leader, and returns it. Before that, a node that is still
/// campaigning can depose the leader.
pub fn agreed_leader_of(nodes: &BTreeMap<u64, Node>) -> u64 {
    let mut leader = 0;
    wait_until("a leader that all nodes follow", || {
        leader = leader_of(nodes);
        nodes.values().all(|node| node.status().leader == Some(leader))
    });
    leader
}
