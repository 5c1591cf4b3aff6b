//! Slow and temporarily stuck disks. Nothing may be lost, and neither daemon may time out the
//! other.

use std::time::Duration;

use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Disk, Options, Speed, Throttle};

use crate::disks::faults::{
    SMALL_DISK_MIB, assert_expected_exit, create_go_file, script_until_go_file,
};
use crate::framework::{Probe, task};

/// Master and agent consider each other lost after `MAX_MISSED_PINGS` missed pings at this
/// interval.
const PING_INTERVAL: Duration = Duration::from_secs(1);
const MAX_MISSED_PINGS: u32 = 6;

fn prepare() -> Cluster {
    let master_flags = vec![
        format!("--agent-ping-timeout={}secs", PING_INTERVAL.as_secs()),
        format!("--max-agent-ping-timeouts={MAX_MISSED_PINGS}"),
    ];
    Cluster::prepare(Options { master_flags, ..Options::default() })
        .expect("the cluster should be set up")
}

/// Parses the duration of the pending sync from a `/health` response, in seconds.
fn stuck_for(health: &str) -> Option<f64> {
    let (_, rest) = health.split_once("is slow: a sync has been running for ")?;
    rest.split(' ').next()?.parse().ok()
}

/// Checks that tasks run normally on a slow disk. Then blocks the disk for longer than the timeout
/// of the pings between master and agent. Work that needs the disk must wait, but both daemons must
/// keep responding.
async fn check_slow_disk(mut cluster: Cluster, daemon: Daemon) {
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    let throttle =
        Throttle::attach(daemon.pid, &daemon.disk).expect("the disk throttle should be set up");
    throttle.set(Speed::Slow).expect("the disk speed should be set");
    let status = probe.run(task("slow").shell("exit 3")).await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(3), "{status:?}");

    throttle.set(Speed::Stuck).expect("the disk speed should be set");
    create_go_file(&cluster);
    probe.launch(task("waits").shell("exit 4"));

    let address = daemon.address;
    let agent_timeout_s = (PING_INTERVAL * (MAX_MISSED_PINGS + 1)).as_secs_f64();
    let poller = tokio::task::spawn_blocking(move || {
        let health = cluster.wait("the disk to be stuck for a while", |cluster| {
            let health = cluster.get(&address, "/health").ok()?;
            (stuck_for(&health)? > agent_timeout_s).then_some(health)
        });
        (health, cluster.master_metric("master/slaves_active"), cluster, address)
    });
    let polled = tokio::select! {
        // Keep the framework handling events and sending calls while the disk is stuck.
        () = probe.until("nothing", |_| false) => unreachable!(),
        polled = poller => polled,
    };

    let (health, active, mut cluster, address) =
        polled.expect("the polling thread should not panic");
    let health = health.expect("/health should report the stuck disk");
    assert!(health.contains("nothing is lost, no restart is needed"), "{health}");
    assert_eq!(
        active.expect("the master should report its active agents"),
        1.0,
        "{}",
        cluster.logs()
    );

    throttle.set(Speed::Full).expect("the disk speed should be set");
    assert_expected_exit(&mut probe, "runs").await;
    let status = probe.until_ended("waits").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(4), "{status:?}");
    let after = probe.run(task("after").shell("true")).await;
    assert_eq!(after.state(), TaskState::TaskFinished, "{after:?}");

    for (id, updates) in &probe.updates {
        let terminal_updates =
            updates.iter().filter(|status| mezzo_sdk::is_terminal(status.state()));
        let uuids: std::collections::BTreeSet<_> =
            terminal_updates.map(|status| &status.uuid).collect();
        assert_eq!(uuids.len(), 1, "task {id} should end once: {updates:?}");
        let lost = updates.iter().any(|status| status.state() == TaskState::TaskUnreachable);
        assert!(!lost, "{id}: {updates:?}");
    }

    let healed = |cluster: &Cluster| cluster.get(&address, "/health").ok().filter(String::is_empty);
    cluster.wait("/health to report no problem", healed).expect("the wait should succeed");
    let logs = cluster.logs();
    assert!(logs.contains("is slow: "), "{logs}");
    assert!(logs.contains("the disk of the store is no longer slow"), "{logs}");
}

/// The daemon whose disk is throttled.
struct Daemon {
    pid: i32,
    address: String,
    disk: Disk,
}

#[tokio::test]
async fn slow_agent_disk_delays_but_loses_nothing() {
    let mut cluster = prepare();
    let disk =
        Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB).expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let pid = cluster.agent_pid().expect("the agent should be running");
    let address = cluster.agent_address().to_owned();
    check_slow_disk(cluster, Daemon { pid, address, disk }).await;
}

#[tokio::test]
async fn slow_master_disk_delays_but_loses_nothing() {
    let mut cluster = prepare();
    let disk = Disk::mount(&cluster.master_work_dir(), SMALL_DISK_MIB)
        .expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let pid = cluster.master_pid().expect("the master should be running");
    let address = cluster.address().to_owned();
    check_slow_disk(cluster, Daemon { pid, address, disk }).await;
}
