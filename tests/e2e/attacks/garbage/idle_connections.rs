//! Large numbers of idle connections.

use std::net::TcpStream;

use mezzo_tests_harness::{Cluster, Options};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::{Baseline, check_service};
use crate::framework::Probe;

const IDLE_CONNECTIONS: usize = 10_000;
/// Memory that one idle connection may take, in bytes.
const MEMORY_PER_CONNECTION: u64 = 16 * 1024;

#[tokio::test]
async fn daemons_serve_despite_ten_thousand_idle_connections() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("the file limit should be readable");
    assert!(
        hard as usize >= IDLE_CONNECTIONS + 1000,
        "the hard limit of open files is only {hard}; raise it with `ulimit -Hn`"
    );
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).expect("the file limit should be raised");

    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    check_service(&mut probe, "before", 3).await;
    let baseline = Baseline::of(&cluster);

    let addresses = [("master", cluster.address()), ("agent", cluster.agent_address())];
    for (name, address) in addresses {
        let address = address.to_owned();
        let connecting = tokio::task::spawn_blocking(move || {
            let connect = |_| TcpStream::connect(&address).expect("connect should succeed");
            (0..IDLE_CONNECTIONS).map(connect).collect::<Vec<TcpStream>>()
        });
        check_service(&mut probe, &format!("{name}-crowding"), 5).await;
        let connections = connecting.await.expect("all clients should connect");
        check_service(&mut probe, &format!("{name}-crowded"), 5).await;
        baseline.check_memory(IDLE_CONNECTIONS as u64 * MEMORY_PER_CONNECTION);

        // The daemon closes idle connections itself, without help from the client.
        baseline.await_files(8);
        drop(connections);
        check_service(&mut probe, &format!("{name}-alone"), 3).await;
    }

    baseline.await_files(0);
    baseline.check_memory(IDLE_CONNECTIONS as u64 * MEMORY_PER_CONNECTION);
}
