//! A replicated counter on three nodes, each with its own store and id. They share one process for
//! brevity.
//!
//! Run `cargo run -p mezzo-replicated-log --example counter`.
//!
//! The nodes start with empty stores, so they pass 0 as the `applied` argument of
//! `Log::start_with`. A node that restarts with an existing store must pass the index of the last
//! entry that it has applied.

use mezzo_replicated_log::{Config, Events, FAMILIES, Log, LogEvent, StateFamilies, grpc};
use mezzo_store::{Batch, Layout, Store};
use tonic::transport::{Server, server::TcpIncoming};

type Failure = Box<dyn std::error::Error + Send + Sync>;
const STATE: &str = "counter";

/// Applies committed entries. The leader proposes increments until the counter reaches ten.
async fn count(id: u64, store: Store, log: Log, mut events: Events) -> Result<Events, Failure> {
    while let Some(event) = events.recv().await {
        match event {
            LogEvent::Leader { .. } => log.propose(0, b"+1".to_vec())?,
            LogEvent::Committed { index, token, .. } => {
                let count = store.get(STATE, "count")?.map_or(0, |count| count[0]) + 1;
                let state = Batch::new().put(STATE, "count", [count]);
                store.write_derived(state.put(STATE, "applied", index.to_be_bytes()))?;
                log.applied(index);
                println!("node {id}: {count}");

                match token {
                    _ if count == 10 => return Ok(events),
                    Some(token) => log.propose(token + 1, b"+1".to_vec())?,
                    None => {}
                }
            }
            LogEvent::Restoring { hold } => hold.release(),
            LogEvent::Failed { error } => return Err(error.into()),
            _ => {}
        }
    }
    Err("the replicated log has stopped".into())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let root = tempfile::tempdir()?;
    let mut nodes = Vec::new();
    let mut done = Vec::new();
    let mut stores = Vec::new();
    let sockets = [(); 3].map(|()| TcpIncoming::bind(([127, 0, 0, 1], 0).into()).expect("a port"));
    let urls =
        sockets.each_ref().map(|socket| format!("http://{}", socket.local_addr().expect("bound")));

    for (id, socket) in (1..).zip(sockets) {
        let layout = Layout::new("counter", 1, FAMILIES.into_iter().chain([STATE]));
        let store = Store::open(root.path().join(id.to_string()), &layout)?;
        stores.push(store.clone());

        let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
        let config = Config { founders: vec![1, 2, 3], state: Some(state), ..Config::new(id) };
        let (log, events) = Log::start_with(store.clone(), &config, 0, |inbox| {
            let peers = grpc::Peers::new(inbox, tokio::runtime::Handle::current());
            for (id, url) in (1..).zip(&urls) {
                peers.set(id, url.parse().expect("an address"));
            }
            Box::new(peers)
        })?;

        let server = Server::builder().add_service(grpc::service(log.inbox()));
        tokio::spawn(server.serve_with_incoming(socket));
        nodes.push((log.clone(), tokio::spawn(count(id, store, log, events))));
    }

    for (_, node) in &mut nodes {
        done.push(node.await??); // Keep each node running until all have the last entry.
    }

    // A thread that closes RocksDB while the process exits would abort it.
    std::mem::forget(stores);
    Ok(())
}
