//! Measures failover in a group of three: the time from the leader's death to the next leader's
//! first commit. All nodes run in this process, each with its own runtime and sockets, so that a
//! node can be stopped abruptly.
//!
//! `cargo run -p mezzo-replicated-log --example failover -- [DIRECTORY] [ROUNDS]`

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::{Duration, Instant};

use mezzo_replicated_log::grpc::{Peers, service};
use mezzo_replicated_log::{Config, Events, FAMILIES, Log, LogEvent, StateFamilies};
use mezzo_store::{Layout, Store};
use tokio::runtime::Runtime;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Endpoint, Server};

type Failure = Box<dyn std::error::Error>;
const STATE: &str = "state";
const IDS: [u64; 3] = [1, 2, 3];

/// Time for which the group commits proposals before the benchmark stops the leader.
const WARM_UP: Duration = Duration::from_millis(300);

struct Node {
    runtime: Runtime,
    log: Log,
    events: Events,
}

fn start(
    id: u64,
    root: &Path,
    addresses: &BTreeMap<u64, SocketAddr>,
    listener: TcpListener,
) -> Result<Node, Failure> {
    let layout = Layout::new("failover", 1, FAMILIES.into_iter().chain([STATE]));
    let store = Store::open(root.join(id.to_string()), &layout)?;
    let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
    let config = Config { founders: IDS.to_vec(), state: Some(state), ..Config::new(id) };

    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let endpoints = addresses
        .iter()
        .map(|(id, address)| Ok((*id, Endpoint::from_shared(format!("http://{address}"))?)))
        .collect::<Result<Vec<_>, Failure>>()?;
    let handle = runtime.handle().clone();
    let (log, events) = Log::start_with(store, &config, 0, |inbox| {
        let peers = Peers::new(inbox, handle);
        for (id, endpoint) in endpoints {
            peers.set(id, endpoint);
        }
        Box::new(peers)
    })?;

    let server = Server::builder().add_service(service(log.inbox()));
    listener.set_nonblocking(true)?;
    runtime.spawn(async move {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        server.serve_with_incoming(TcpListenerStream::new(listener)).await?;
        Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
    });

    Ok(Node { runtime, log, events })
}

/// Waits until a node is the leader and has committed its own proposal.
fn first_commit(nodes: &mut BTreeMap<u64, Node>) -> Result<u64, Failure> {
    loop {
        let leader = nodes.iter().find(|(_, node)| node.log.status().leading.is_some());
        let Some((id, node)) = leader else {
            std::thread::sleep(Duration::from_micros(200));
            continue;
        };

        let id = *id;
        node.log.propose(1, b"x".to_vec())?;
        let node = nodes.get_mut(&id).ok_or("the node is missing")?;
        loop {
            match node.events.blocking_recv().ok_or("the replicated log has stopped")? {
                LogEvent::Committed { token: Some(1), .. } => return Ok(id),
                LogEvent::Dropped { .. } => break,
                LogEvent::Failed { error } => return Err(error.into()),
                _ => {}
            }
        }
    }
}

fn round(root: &Path) -> Result<Duration, Failure> {
    let mut listeners = BTreeMap::new();
    for id in IDS {
        listeners.insert(id, TcpListener::bind("127.0.0.1:0")?);
    }
    let address = |(id, listener): (&u64, &TcpListener)| Ok((*id, listener.local_addr()?));
    let addresses = listeners.iter().map(address).collect::<Result<_, Failure>>()?;

    let mut nodes = BTreeMap::new();
    for (id, listener) in listeners {
        nodes.insert(id, start(id, root, &addresses, listener)?);
    }

    let leader = first_commit(&mut nodes)?;
    let knows_leader = |node: &Node| node.log.status().leader == Some(leader);
    while !nodes.values().all(knows_leader) {
        std::thread::sleep(Duration::from_millis(1));
    }

    // Commit proposals for a while before stopping the leader. If a connection breaks right after
    // it was opened, the transport waits before reconnecting, and that wait would inflate the
    // measured failover time.
    let warm_up_start = Instant::now();
    while warm_up_start.elapsed() < WARM_UP {
        first_commit(&mut nodes)?;
    }

    let dead = nodes.remove(&leader).ok_or("the leader is missing")?;
    let begin = Instant::now();
    dead.runtime.shutdown_background();
    drop((dead.log, dead.events));
    first_commit(&mut nodes)?;
    let elapsed = begin.elapsed();

    for (_, Node { runtime, log, mut events }) in nodes {
        drop(log);
        while events.blocking_recv().is_some() {}
        runtime.shutdown_background();
    }
    Ok(elapsed)
}

fn main() -> Result<(), Failure> {
    let mut arguments = std::env::args().skip(1);
    let parent = arguments.next().map_or_else(std::env::temp_dir, Into::into);
    let rounds = match arguments.next() {
        Some(rounds) => rounds.parse()?,
        None => 10,
    };

    let mut durations = Vec::new();
    for _ in 0..rounds {
        let root = tempfile::tempdir_in(&parent)?;
        durations.push(round(root.path())?);
        println!("{:.1?}", durations[durations.len() - 1]);
    }

    durations.sort_unstable();
    println!(
        "median {:.1?}, longest {:.1?}",
        durations[durations.len() / 2],
        durations[durations.len() - 1]
    );
    Ok(())
}
