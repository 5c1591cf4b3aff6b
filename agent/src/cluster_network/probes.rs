//! Connects the stable addresses to the network's probes of other machines, with or without a
//! master.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_agent_network::ClusterNetwork;
use mezzo_telemetry::chain;
use parking_lot::Mutex;
use tokio::{task, time};

use super::addresses::Addresses;

/// Time for which the kernel collects the used addresses. An event for each connection would let
/// tasks keep the agent busy. The kernel notes up to 1024 addresses in this time, and a further
/// address with a later connection.
const USAGE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped. An agent without root has no `network`, and sends no probes.
pub(super) async fn run(network: Option<ClusterNetwork>, addresses: Arc<Mutex<Addresses>>) {
    if let Some(network) = &network {
        tokio::join!(apply_verdicts(network, &addresses), follow_usage(network, &addresses));
    }
}

/// Makes the addresses avoid the machines that fail their probes.
async fn apply_verdicts(network: &ClusterNetwork, addresses: &Arc<Mutex<Addresses>>) {
    let mut changes = network.verdicts();
    changes.mark_changed();

    while changes.changed().await.is_ok() {
        let verdicts = changes.borrow_and_update().clone();
        let addresses = Arc::clone(addresses);
        task::spawn_blocking(move || addresses.lock().set_verdicts(verdicts)).await.ok();
    }
}

/// Directs the probes to the machines that this agent's tasks use.
async fn follow_usage(network: &ClusterNetwork, addresses: &Arc<Mutex<Addresses>>) {
    loop {
        network.needs_used_backends().await;

        let addresses = Arc::clone(addresses);
        let read = task::spawn_blocking(move || addresses.lock().used_backends(Instant::now()));
        match read.await {
            Ok(Ok(backends)) => network.set_used_backends(backends),
            Ok(Err(error)) => tracing::warn!("{}", chain(&error)),
            Err(_) => return,
        }
        time::sleep(USAGE_INTERVAL).await;
    }
}
