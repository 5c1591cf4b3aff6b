//! Work directories that are damaged while their daemon is down, disk quotas, and separate sandbox
//! disks.

use std::fs;
use std::path::Path;
use std::process::Command;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_store::{Batch, Layout, Store};
use mezzo_tests_harness::{Cluster, Disk, Options};

use crate::disks::faults::{
    SMALL_DISK_MIB, assert_expected_exit, create_go_file, damage_log, script_until_go_file,
};
use crate::framework::{Probe, task};
use crate::tasks::sandbox::sandboxes;

/// Damages the directories of agent and master in several ways. Each time, the agent reports the
/// problem or recovers silently, and its task keeps running.
#[tokio::test]
async fn task_survives_work_dir_faults() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let _disk =
        Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB).expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    check_other_cluster_is_refused(&mut cluster);
    check_torn_log(&mut cluster);
    check_unwritable_store(&mut cluster);
    check_damaged_log(&mut cluster, &mut probe).await;

    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
}

/// Restarts the master with an empty work directory, which creates a new cluster. That master
/// rejects the agent. The agent must keep its task until the master of the original cluster
/// returns.
fn check_other_cluster_is_refused(cluster: &mut Cluster) {
    let work_dir = cluster.master_work_dir();
    let moved_dir = cluster.directory().join("away");
    cluster.kill_master().expect("the master should be killed");
    fs::rename(&work_dir, &moved_dir).expect("the rename should succeed");
    cluster.start_master().expect("the master of a new cluster should start");

    let refused = |cluster: &Cluster| {
        let text = cluster.logs();
        let is_logged = text.contains("belongs to the cluster '")
            && text.contains("set --master to a master of the agent's cluster");
        is_logged.then_some(())
    };
    cluster.wait("the agent to be refused", refused).expect("the wait should succeed");
    assert_eq!(
        cluster.master_metric("master/slaves_active").expect("the metric should exist"),
        0.0
    );

    cluster.kill_master().expect("the master should be killed");
    fs::remove_dir_all(&work_dir).expect("the directory should be removed");
    fs::rename(&moved_dir, &work_dir).expect("the rename should succeed");
    cluster.start_master().expect("the original master should start");
    let is_registered = |cluster: &Cluster| {
        (cluster.master_metric("master/slaves_active").ok()? == 1.0).then_some(())
    };
    cluster.wait("the agent to re-register", is_registered).expect("the wait should succeed");
}

/// Applies `change` to the bytes of the newest write-ahead log in the agent's store.
fn damage(cluster: &Cluster, change: impl FnOnce(&mut Vec<u8>)) {
    damage_log(&cluster.agent_work_dir().join("meta"), change);
}

/// Simulates a machine crash in the middle of writing a record.
fn check_torn_log(cluster: &mut Cluster) {
    cluster.kill_agent().expect("the agent should be killed");
    // Append a record header with a truncated payload.
    damage(cluster, |bytes| bytes.extend_from_within(..20));
    cluster.start_agent().expect("the agent should start");
    assert!(!cluster.logs().contains("damaged"), "{}", cluster.logs());
}

/// Checks that the agent refuses to start if its store is not writable. Uses `chattr +i`, because
/// file modes do not restrict root.
fn check_unwritable_store(cluster: &mut Cluster) {
    cluster.kill_agent().expect("the agent should be killed");
    let store = cluster.agent_work_dir().join("meta");
    let chattr = |flag: &str| {
        let status = Command::new("chattr").arg(flag).arg(&store).status();
        assert!(status.expect("chattr should be installed (e2fsprogs)").success());
    };
    chattr("+i");
    cluster.start_agent_alone().expect_err("the agent should reject an unwritable store");
    assert!(cluster.logs().contains("is not writable by this user"), "{}", cluster.logs());
    chattr("-i");
    cluster.start_agent().expect("the agent should start");
}

/// Tests corruption in the middle of the agent's write-ahead log. Synced records follow the damaged
/// bytes, so the agent cannot mistake the damage for an incomplete last write.
async fn check_damaged_log(cluster: &mut Cluster, probe: &mut Probe) {
    let syncs = |cluster: &Cluster| {
        let snapshot = cluster.get(cluster.agent_address(), "/metrics/snapshot").ok()?;
        let (_, rest) = snapshot.split_once("\"slave/store_syncs\":")?;
        rest.split([',', '}']).next()?.trim().parse::<f64>().ok()
    };
    for id in ["first", "second", "third"] {
        let before = syncs(cluster).expect("the sync metric should exist");
        let status = probe.run_on_new_offers(id, "true").await;
        assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");
        let synced = |cluster: &Cluster| (syncs(cluster)? > before).then_some(());
        cluster.wait("the agent's records to be synced", synced).expect("the wait should succeed");
    }

    cluster.kill_agent().expect("the agent should be killed");
    damage(cluster, |bytes| {
        let offset = bytes.len() / 4;
        bytes[offset] ^= 0x55;
    });
    cluster.start_agent_alone().expect_err("the agent should reject a damaged store");
    let logs = cluster.logs();
    assert!(logs.contains("the write-ahead log of store"), "{logs}");
    assert!(logs.contains("`mezzo agent repair`"), "{logs}");

    let work_dir = cluster.agent_work_dir().display().to_string();
    for (yes, code, expected_text) in
        [(None, 1, "nothing was changed"), (Some("--yes"), 0, "is kept as")]
    {
        let arguments = ["agent", "repair", "--work-dir", &work_dir].into_iter().chain(yes);
        let output = cluster.mezzo(&Vec::from_iter(arguments)).expect("mezzo should run");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.code() == Some(code) && text.contains(expected_text), "{text}");
    }
    cluster.start_agent().expect("the agent should start");
}

/// Neither daemon starts on, repairs or modifies a store with a newer format.
#[test]
fn rejects_and_preserves_store_with_newer_format() {
    let cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    for (daemon, store) in [("master", "store"), ("agent", "meta")] {
        let work_dir = cluster.directory().join(daemon);
        let newer = Layout::new(daemon, 99, ["later"]);
        let open = || Store::open(work_dir.join(store), &newer).expect("the store should open");
        open()
            .write_and_sync(Batch::new().put("later", "key", "value"))
            .expect("the store should be writable");

        let work_arg = path_string(&work_dir);
        let runtime_dir = path_string(&cluster.directory().join("run"));
        let mut start_args = vec![daemon, "--port=0", "--work-dir", &work_arg];
        if daemon == "agent" {
            let agent_flags = ["--master=127.0.0.1:5050", "--resources=cpus:1;mem:64;disk:64"];
            start_args.extend(["--runtime-dir", &runtime_dir].into_iter().chain(agent_flags));
        }

        for arguments in [&start_args[..], &[daemon, "repair", "--yes", "--work-dir", &work_arg]] {
            let output = cluster.mezzo(arguments).expect("mezzo should run");
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!(output.status.code(), Some(1), "{errors}");
            assert!(errors.contains("has format 99, written by a newer Mezzo"), "{errors}");
        }

        let found = open().get("later", "key").expect("the store should be readable");
        assert_eq!(found.as_deref(), Some(&b"value"[..]), "{daemon}");
    }
}

fn path_string(path: &Path) -> String {
    path.display().to_string()
}

/// Sandboxes may have their own disk. When a task fills it, new launches fail with a clear message,
/// other tasks keep running, and garbage collection frees the space.
#[tokio::test]
async fn full_sandbox_disk_fails_launches_until_gc() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let _disk = Disk::mount(&cluster.agent_work_dir().join("slaves"), 32)
        .expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    // With a reserve, the agent would end the task before the disk is full.
    cluster.set_agent_flags(&["--disk-reserve=0"]);
    cluster.start_agent().expect("the agent should start with a separate sandbox disk");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    // The task also uses up all inodes. Filling the data blocks is not enough, because ext4 keeps
    // some blocks in reserve, so the agent could still create a sandbox directory.
    let fill = "cat /dev/zero > big; i=0; while true > $i; do i=$((i+1)); done; exit 9";
    let fills = probe.run(task("fills").shell(fill)).await;
    assert_eq!(fills.termination.and_then(|t| t.exit_code), Some(9), "{fills:?}");

    let refused = probe.run(task("refused").shell("true")).await;
    assert_eq!(refused.state(), TaskState::TaskFailed, "{refused:?}");
    assert_eq!(refused.reason(), Reason::ContainerLaunchFailed, "{refused:?}");
    let message = refused.message();
    assert!(message.contains("could not create directory"), "{message}");
    assert!(message.contains("No space left on device"), "{message}");
    assert_eq!(cluster.get(cluster.agent_address(), "/health").expect("GET should succeed"), "");

    // Check the disk more often than the default of once a minute.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.set_agent_flags(&["--disk-watch-interval", "100ms"]);
    cluster.start_agent().expect("the agent should start");
    let is_collected = |cluster: &Cluster| sandboxes(cluster, "fills").is_empty().then_some(());
    cluster.wait("the full sandbox to be removed", is_collected).expect("the wait should succeed");
    let removed = |cluster: &Cluster| {
        let removing = cluster.agent_work_dir().join("slaves/.removing").read_dir().ok()?;
        (removing.count() == 0).then_some(())
    };
    cluster
        .wait("the files of the full sandbox to be removed", removed)
        .expect("the wait should succeed");

    let after = probe.run_on_new_offers("after", "true").await;
    assert_eq!(after.state(), TaskState::TaskFinished, "{after:?}");
    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
}

/// The agent treats an exhausted disk quota like a full disk: it keeps responding. Once there is
/// space, it restarts itself without changing its PID. Tasks launched in the meantime still reach a
/// terminal state.
#[tokio::test]
async fn agent_recovers_from_exhausted_quota() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let disk =
        Disk::with_quota(&cluster.agent_work_dir(), 256, 128).expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    // Start the agent twice. The first start picks a free port, and the second start passes that
    // port as a flag. The agent therefore keeps its port when it later restarts itself.
    cluster.start_agent().expect("the agent should start");
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should start");

    let pid = cluster.agent_pid();
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;
    probe.launch(task("doomed").shell("sleep 1000"));
    let doomed = probe.until_state("doomed", TaskState::TaskRunning).await;

    disk.fill().expect("the disk should fill up");
    // Launch large tasks, so that the agent needs more space than its store has preallocated for
    // the write-ahead log.
    let ids = (0..80).map(|number| format!("large-{number}"));
    for id in ids.clone() {
        probe.launch(
            task(&id).cpus(0.1).mem(16.0).shell("true").label("ballast", "x".repeat(100_000)),
        );
    }

    let polling = tokio::task::spawn_blocking(move || {
        let used_up = |cluster: &Cluster| {
            let health = cluster.get(cluster.agent_address(), "/health").ok()?;
            health.contains("is used up: new work is rejected").then_some(())
        };
        (cluster.wait("the quota to be used up", used_up), cluster)
    });
    let polled = tokio::select! {
        // Keep the framework launching tasks until the agent's records of those tasks exhaust the
        // disk quota.
        () = probe.until("nothing", |_| false) => unreachable!(),
        polled = polling => polled,
    };
    let (used_up, mut cluster) = polled.expect("the polling thread should not panic");
    used_up.expect("the quota should be exhausted");

    // Regression test: the agent delayed a kill until it could write to its store. On a full disk,
    // it therefore could not kill the task that had filled the disk.
    let init_pid = doomed.container_status.and_then(|status| status.executor_pid);
    let proc_dir = format!("/proc/{}", init_pid.expect("the task should have a pid"));
    let mut kill = cluster.mezzo_in_background(&["kill", "doomed"]).expect("mezzo should start");
    probe.until_seen("the task is killed", || !Path::new(&proc_dir).exists()).await;

    create_go_file(&cluster);
    disk.free().expect("the disk space should be freed");
    let is_registered = |cluster: &Cluster| {
        let health = cluster.get(cluster.agent_address(), "/health").ok()?;
        let metrics = cluster.get(cluster.agent_address(), "/metrics/snapshot").ok()?;
        (health.is_empty() && metrics.contains("\"slave/registered\":1")).then_some(())
    };
    cluster.wait("the agent to re-register", is_registered).expect("the wait should succeed");
    assert_eq!(cluster.agent_pid(), pid);
    assert!(cluster.logs().contains("ran out of disk space or quota"), "{}", cluster.logs());

    assert_expected_exit(&mut probe, "runs").await;
    kill.wait().expect("`mezzo kill` should exit");
    for id in ids {
        probe.until_ended(&id).await;
    }

    let after = probe.run_on_new_offers("after", "true").await;
    assert_eq!(after.state(), TaskState::TaskFinished, "{after:?}");
}
