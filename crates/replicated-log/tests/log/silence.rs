//! The election timeout replaces a leader that falls silent without a broken connection. Uses an
//! in-memory transport.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use mezzo_replicated_log::{
    Config, Events, FAMILIES, Inbox, Log, LogEvent, StateFamilies, StateSink, Transport,
};
use mezzo_store::{Layout, Store};
use parking_lot::Mutex;
use tempfile::TempDir;

const STATE: &str = "state";

#[derive(Default)]
struct Network {
    inboxes: Mutex<BTreeMap<u64, Inbox>>,
    /// The node whose incoming and outgoing messages are dropped.
    silent: AtomicU64,
}

struct MemoryTransport {
    from: u64,
    network: Arc<Network>,
}

impl Transport for MemoryTransport {
    fn send(&self, to: u64, message: Vec<u8>) {
        let silent = self.network.silent.load(Ordering::SeqCst);
        if let Some(inbox) = self.network.inboxes.lock().get(&to)
            && silent != to
            && silent != self.from
        {
            inbox.message(message);
        }
    }

    fn open_state(&self, _to: u64) -> Option<Box<dyn StateSink>> {
        None
    }
}

fn start(id: u64, dir: &TempDir, network: &Arc<Network>) -> (Log, Events) {
    let layout = Layout::new("test", 1, FAMILIES.into_iter().chain([STATE]));
    let store = Store::open(dir.path(), &layout).expect("opens");
    let state = StateFamilies { families: vec![STATE], applied: (STATE, b"applied") };
    let config = Config { founders: vec![1, 2, 3], state: Some(state), ..Config::new(id) };
    Log::start_with(store, &config, 0, |inbox| {
        network.inboxes.lock().insert(id, inbox);
        Box::new(MemoryTransport { from: id, network: Arc::clone(network) })
    })
    .expect("starts")
}

fn leader(logs: &BTreeMap<u64, (Log, Events)>, excluded: u64) -> u64 {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let leads = |(id, (log, _)): (&u64, &(Log, Events))| {
            (*id != excluded && log.status().leading.is_some()).then_some(*id)
        };
        if let Some(leader) = logs.iter().find_map(leads) {
            return leader;
        }
        assert!(Instant::now() < deadline, "timed out waiting for a leader");
        std::thread::yield_now();
    }
}

#[test]
fn silent_leader_is_replaced_and_steps_down() {
    let network = Arc::new(Network::default());
    let dirs = [1, 2, 3].map(|id| (id, TempDir::new().expect("a directory")));
    let mut logs = BTreeMap::new();
    for (id, dir) in &dirs {
        logs.insert(*id, start(*id, dir, &network));
    }

    let first_leader = leader(&logs, 0);
    network.silent.store(first_leader, Ordering::SeqCst);
    let second_leader = leader(&logs, first_leader);

    let (log, events) = logs.get_mut(&second_leader).expect("leads");
    log.propose(7, b"x".to_vec()).expect("runs");
    loop {
        match events.blocking_recv().expect("the log should keep running") {
            LogEvent::Committed { token: Some(7), .. } => break,
            LogEvent::Failed { error } => panic!("{error:?}"),
            _ => {}
        }
    }

    // The old leader steps down by itself, because it has no majority.
    let (_, events) = logs.get_mut(&first_leader).expect("runs");
    let mut was_leader = false;
    loop {
        match events.blocking_recv().expect("the log should keep running") {
            LogEvent::Leader { .. } => was_leader = true,
            LogEvent::NotLeader { .. } if was_leader => break,
            LogEvent::Failed { error } => panic!("{error:?}"),
            _ => {}
        }
    }

    // A thread that closes RocksDB while the process exits would abort it, so wait until the logs
    // have stopped.
    for (log, mut events) in logs.into_values() {
        drop(log);
        while events.blocking_recv().is_some() {}
    }
}
