//! A task keeps the agent's disk full. The agent must stay up, start again, and kill that task on
//! request.

use std::path::Path;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Image, Task};
use mezzo_tests_harness::{Cluster, Disk, Options, Registry};

use crate::disks::faults::{
    SMALL_DISK_MIB, assert_expected_exit, create_go_file, script_until_go_file,
};
use crate::framework::{Probe, task};

/// A cluster with a harmless task `runs`, and a task `fills` that takes all space on the agent's
/// disk.
struct Attack {
    cluster: Cluster,
    probe: Probe,
    /// The directory of the attacker's first process in `/proc`.
    proc_dir: String,
    _disk: Disk,
}

impl Attack {
    async fn start(attacker: Task) -> Self {
        let mut cluster =
            Cluster::prepare(Options::default()).expect("the cluster should be set up");
        let disk = Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB)
            .expect("the test disk should mount");
        // Without a reserve the task is not evicted, like a task that fills the disk through a host
        // path.
        cluster.set_agent_flags(&["--disk-watch-interval", "100ms", "--disk-reserve=0"]);
        cluster.start_master().expect("the master should start");
        cluster.start_agent().expect("the agent should start");

        let mut probe = Probe::connect(&cluster).await;
        probe.launch(task("runs").shell(script_until_go_file(&cluster)));
        probe.until_running("runs").await;

        // The kernel charges the task for its cached files, which exceed the default memory of a
        // test task.
        probe.launch(attacker.mem(256.0));
        let status = probe.until_state("fills", TaskState::TaskRunning).await;
        let init_pid = status.container_status.and_then(|status| status.executor_pid);
        let proc_dir = format!("/proc/{}", init_pid.expect("the task should have a pid"));
        Attack { cluster, probe, proc_dir, _disk: disk }
    }

    async fn until_agent_shows(&mut self, path: &str, text: &str) {
        let cluster = &self.cluster;
        let agent = self.cluster.agent_address();
        let shows = || cluster.get(agent, path).is_ok_and(|page| page.contains(text));
        self.probe.until_seen(&format!("{path} to show {text}"), shows).await;
    }

    /// Restarts both daemons on the full disk and kills the attacker. The agent must then recover
    /// without help.
    async fn restart_and_kill(&mut self) {
        self.cluster.kill_agent().expect("the agent should be killed");
        self.cluster.start_agent_alone().expect("the agent should start although its disk is full");
        self.until_agent_shows("/metrics/snapshot", "\"slave/registered\":1").await;

        self.cluster.kill_master().expect("the master should be killed");
        self.cluster.start_master().expect("the master should restart");
        let has_agent =
            || self.cluster.master_metric("master/slaves_active").is_ok_and(|count| count > 0.0);
        self.probe.until_seen("the agent registers with the new master", has_agent).await;

        let Attack { cluster, probe, proc_dir, .. } = self;
        let mut kill = cluster.mezzo_in_background(&["kill", "fills"]).expect("mezzo should start");
        probe.until_seen("the attacker is killed", || !Path::new(proc_dir).exists()).await;
        probe.until_ended("fills").await;
        kill.wait().expect("`mezzo kill` should exit");

        create_go_file(cluster);
        assert_expected_exit(probe, "runs").await;
        let after = probe.run_on_new_offers("after", "true").await;
        assert_eq!(after.state(), TaskState::TaskFinished, "{after:?}");
    }
}

/// The attack: a task takes all inodes, which RocksDB needs to open the agent's store and the image
/// store. The files are in the task's image, so the agent must remove them although it cannot open
/// the image store.
#[tokio::test]
async fn agent_starts_without_free_inodes() {
    let registry = Registry::start().expect("the registry should start");
    let busybox = registry.push_busybox("busybox", "", &[]).expect("the image should be pushed");
    let fill = "i=0; while :; do i=$((i+1)); true > /$i || sleep 0.01; done 2>&-";
    let mut attack = Attack::start(task("fills").image(Image::named(busybox)).shell(fill)).await;
    let work_dir = attack.cluster.agent_work_dir();
    let has_no_inodes =
        || nix::sys::statvfs::statvfs(&work_dir).is_ok_and(|stats| stats.files_free() == 0);
    attack.probe.until_seen("the inodes run out", has_no_inodes).await;
    attack.restart_and_kill().await;
    let logs = attack.cluster.logs();
    assert!(logs.contains("opened the store read-only"), "{logs}");
}

/// A new agent cannot store the id that it receives. It must not write that id to its runtime
/// directory either, or its next start would fail because the two disagree.
#[test]
fn new_agent_restarts_after_it_registered_on_a_full_disk() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let disk = Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB)?;
    // Start the master once, so that it has an address.
    cluster.start_master()?;
    cluster.kill_master()?;
    cluster.start_agent_alone()?;
    cluster.kill_agent()?;
    disk.use_up_inodes()?;

    cluster.start_master()?;
    cluster.start_agent_alone()?;
    cluster.wait("the agent to register", |cluster| {
        let metrics = cluster.get(cluster.agent_address(), "/metrics/snapshot").ok()?;
        metrics.contains("\"slave/registered\":1").then_some(())
    })?;
    cluster.kill_agent()?;
    cluster.start_agent_alone()
}

mod stress {
    use std::time::Duration;

    use mezzo_sdk::Framework;

    use super::Attack;
    use crate::framework::task;

    /// Size of each `FrameworkInfo`, and the number of updates that exceeds the store's queue of
    /// 128 MiB.
    const NAME_BYTES: usize = 60_000;
    const UPDATES: usize = 2500;

    /// The attack: the framework causes checkpoint writes until the store's queue in memory
    /// overflows.
    #[tokio::test]
    async fn agent_survives_framework_updates_on_a_full_disk() {
        let fill = "while :; do cat /dev/zero >> fill; sleep 0.01; done 2>&-";
        let mut attack = Attack::start(task("fills").shell(fill)).await;
        attack.until_agent_shows("/health", "new work is rejected").await;

        for number in 1..=UPDATES {
            let name = format!("update {number} {}", "x".repeat(NAME_BYTES));
            let framework = Framework::new(name, "root").failover_timeout(Duration::from_secs(600));
            let updated = attack.probe.calls.update_framework(framework, Vec::new(), None).await;
            updated.expect("the master should accept the update");
        }
        attack.until_agent_shows("/state", &format!("update {UPDATES} ")).await;
        attack.until_agent_shows("/health", "is full").await;

        attack.restart_and_kill().await;
    }
}
