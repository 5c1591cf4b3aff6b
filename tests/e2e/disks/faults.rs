//! Full, failing, unmounted and corrupted disks. The daemons must report a clear error, lose
//! nothing and recover.

use std::fs;
use std::path::Path;

use mezzo_sdk::v1::TaskState;
use mezzo_store::written_logs;
use mezzo_tests_harness::{Cluster, Disk, Options};
use serde_json::{Value, json};

use crate::api::http::{JSON, SCHEDULER, request};
use crate::framework::{Probe, task};

/// Size of the small test disks, in MiB. A daemon rejects new launches if less than an eighth of
/// such a disk is free.
pub(crate) const SMALL_DISK_MIB: u64 = 96;

/// Returns a task command that runs until the file `go` exists in the cluster's directory.
pub(crate) fn script_until_go_file(cluster: &Cluster) -> String {
    let go_file = cluster.directory().join("go");
    format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display())
}

pub(crate) fn create_go_file(cluster: &Cluster) {
    fs::write(cluster.directory().join("go"), "").expect("the write should succeed");
}

/// Waits for a task to end and checks that it has the exit code of [`script_until_go_file`].
pub(crate) async fn assert_expected_exit(probe: &mut Probe, id: &str) {
    let status = probe.until_ended(id).await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5), "{status:?}");
}

/// Modifies the written part of the newest write-ahead log of a closed store.
pub(crate) fn damage_log(store: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let (newest, written_bytes) = written_logs(store)
        .expect("the write-ahead logs should be readable")
        .pop()
        .expect("the store should have a write-ahead log");
    let mut bytes = fs::read(&newest).expect("the file should be readable");
    bytes.truncate(written_bytes as usize);
    change(&mut bytes);
    fs::write(&newest, bytes).expect("the write should succeed");
}

/// Checks that a full disk rejects new launches with a clear message, that running tasks end
/// normally, and that the daemons resume without a restart once there is space.
async fn check_full_disk(cluster: Cluster, disk: &Disk, address: String) {
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    disk.fill().expect("the disk should fill up");
    let refused = probe.run(task("refused").shell("true")).await;
    assert_eq!(refused.state(), TaskState::TaskDropped, "{refused:?}");
    assert!(refused.message().contains("new work is rejected"), "{refused:?}");
    let health = cluster.get(&address, "/health").expect("GET should succeed");
    assert!(health.contains("free some space there"), "{health}");

    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;

    disk.free().expect("the disk space should be freed");
    let after = probe.run(task("after").shell("true")).await;
    assert_eq!(after.state(), TaskState::TaskFinished, "{after:?}");
    assert_eq!(cluster.get(&address, "/health").expect("GET should succeed"), "");
}

#[tokio::test]
async fn full_agent_disk_rejects_launches_until_freed() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let disk =
        Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB).expect("the test disk should mount");
    cluster.set_agent_flags(&["--disk-reserve=0"]);
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let address = cluster.agent_address().to_owned();
    check_full_disk(cluster, &disk, address).await;
}

/// Regression test: the agent kept accepting launches after its disk had run out of inodes, until
/// its store could no longer write.
#[tokio::test]
async fn agent_without_free_inodes_rejects_launches_until_freed() {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let _disk =
        Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB).expect("the test disk should mount");
    // With a reserve, the agent would end the task before the inodes run out.
    cluster.set_agent_flags(&["--disk-watch-interval", "100ms", "--disk-reserve=0"]);
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let mut probe = Probe::connect(&cluster).await;
    let agent = cluster.agent_address();
    let page = |path| cluster.get(agent, path).expect("GET should succeed");

    let fill = "i=0; while :; do i=$((i+1)); true > $i || sleep 0.01; done 2>&-";
    // The kernel charges the task for its cached inodes, which exceed the default memory of a test
    // task.
    probe.launch(task("fills").mem(256.0).shell(fill));
    probe.until_running("fills").await;
    probe.until_seen("the inodes run out", || page("/health").contains("too many files")).await;

    let refused = probe.run(task("refused").shell("true")).await;
    assert_eq!(refused.state(), TaskState::TaskDropped, "{refused:?}");

    cluster.mezzo(&["kill", "fills"]).expect("mezzo should run");
    probe.until_seen("the sandbox is removed", || page("/health").is_empty()).await;
}

fn start_with_small_master_disk() -> (Cluster, Disk) {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let disk = Disk::mount(&cluster.master_work_dir(), SMALL_DISK_MIB)
        .expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    (cluster, disk)
}

#[tokio::test]
async fn full_master_disk_rejects_launches_and_frameworks_until_freed() {
    let (cluster, disk) = start_with_small_master_disk();
    disk.fill().expect("the disk should fill up");
    let output = cluster.mezzo(&["run", "--", "true"]).expect("mezzo should run");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && errors.contains("new work is rejected"), "{errors}");
    disk.free().expect("the disk space should be freed");
    let address = cluster.address().to_owned();
    check_full_disk(cluster, &disk, address).await;
}

#[tokio::test]
async fn copy_to_a_full_disk_names_the_destination() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.run(task("t").shell("head -c 4M /dev/zero > large")).await;
    let destination = cluster.directory().join("full").display().to_string();
    let disk =
        Disk::mount(Path::new(&destination), SMALL_DISK_MIB).expect("the test disk should mount");
    disk.fill().expect("the disk should fill up");
    let output = cluster.mezzo(&["cp", "t:large", &destination]).expect("mezzo should run");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains(&format!("could not write {destination}/large")), "{errors}");
}

/// Regression test: the master checked its disk only for launches and for new agents. Operators'
/// changes therefore got the result of the last launch's check, however old it was.
#[tokio::test]
async fn full_master_disk_rejects_operator_changes_until_freed() {
    let (cluster, disk) = start_with_small_master_disk();
    let mut probe = Probe::connect(&cluster).await;
    let set_weight = || cluster.mezzo(&["weights", "set", "eng=2"]).expect("mezzo should run");

    disk.fill().expect("the disk should fill up");
    let refused = probe.run(task("refused").shell("true")).await;
    assert_eq!(refused.state(), TaskState::TaskDropped, "{refused:?}");
    disk.free().expect("the disk space should be freed");
    let output = set_weight();
    assert!(output.status.success(), "{output:?}");

    disk.fill().expect("the disk should fill up");
    let output = set_weight();
    assert!(String::from_utf8_lossy(&output.stderr).contains("new work is rejected"), "{output:?}");
}

#[test]
fn full_master_disk_rejects_reservations_until_freed() {
    let (cluster, disk) = start_with_small_master_disk();
    let agents = cluster.get(cluster.address(), "/slaves").expect("GET should succeed");
    let agents: Value = serde_json::from_str(&agents).expect("the JSON should parse");
    let call = json!({"type": "RESERVE_RESOURCES", "reserve_resources": {
        "agent_id": {"value": agents["slaves"][0]["id"]},
        "resources": [{"name": "mem", "type": "SCALAR", "scalar": {"value": 32},
            "reservations": [{"type": "DYNAMIC", "role": "db"}]}],
    }});
    let reserve = || request(&cluster, "POST", "/api/v1", &[JSON], call.to_string().as_bytes());

    disk.fill().expect("the disk should fill up");
    let response = reserve();
    assert_eq!(response.code, 503);
    assert!(response.body().contains("new work is rejected"));

    disk.free().expect("the disk space should be freed");
    assert_eq!(reserve().code, 202);
}

#[test]
fn full_master_disk_limits_changed_resubscriptions_until_freed() {
    let (cluster, disk) = start_with_small_master_disk();
    // Returns the framework's id, or `None` if the master closes the stream without an event.
    let subscribe = |id: &Value, version: usize| {
        let label = json!({"key": version.to_string(), "value": "x".repeat(60_000)});
        let call = json!({"type": "SUBSCRIBE", "framework_id": id, "subscribe": {"framework_info": {
            "id": id, "user": "root", "name": "f", "failover_timeout": 600,
            "labels": {"labels": [label]},
        }}});
        let chunk =
            request(&cluster, "POST", SCHEDULER, &[JSON], call.to_string().as_bytes()).chunk();
        let event = chunk.splitn(2, |byte| *byte == b'\n').nth(1)?;
        let event: Value = serde_json::from_slice(event).expect("the JSON should parse");
        assert_eq!(event["type"], "SUBSCRIBED", "{event}");
        Some(event["subscribed"]["framework_id"].clone())
    };
    let id = subscribe(&Value::Null, 0).expect("the framework should subscribe");

    // On a full disk, the subscriptions of one principal may write 256 KiB.
    disk.fill().expect("the disk should fill up");
    let accepted = (1..=5).map(|version| subscribe(&id, version).is_some());
    assert_eq!(Vec::from_iter(accepted), [true, true, true, true, false]);

    disk.free().expect("the disk space should be freed");
    assert_eq!(subscribe(&id, 5), Some(id));
}

/// Checks that a disk failure stops the agent with a clear message, and that its tasks survive and
/// are recovered.
async fn check_disk_failure(
    break_disk: fn(&Disk),
    repair: Option<fn(&Disk)>,
    expected_message: &str,
) {
    let mut cluster = Cluster::prepare(Options::default()).expect("the cluster should be set up");
    let disk =
        Disk::mount(&cluster.agent_work_dir(), SMALL_DISK_MIB).expect("the test disk should mount");
    cluster.start_master().expect("the master should start");
    cluster.start_agent().expect("the agent should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    break_disk(&disk);
    probe.launch(task("shows it").shell("true"));
    let status = tokio::select! {
        // Keep the framework handling events, so that it sends the launch. The agent notices the
        // broken disk when it stores that task.
        () = probe.until("nothing", |_| false) => unreachable!(),
        status = tokio::task::spawn_blocking(move || (cluster.wait_for_agent_exit(), cluster)) => {
            status
        }
    };
    let (status, mut cluster) = status.expect("the waiting thread should not panic");
    assert_eq!(status.expect("the agent should exit").code(), Some(1));
    assert!(cluster.logs().contains(expected_message), "{}", cluster.logs());

    // While its disk is broken, the agent must refuse to start. If it started with empty state, it
    // would kill the running tasks as unknown.
    let error =
        cluster.start_agent().expect_err("the agent should not start without its disk").to_string();
    assert!(error.contains("did not start"), "{error}");
    let Some(repair) = repair else {
        assert!(cluster.logs().contains("is mounted read-only; remount it"), "{}", cluster.logs());
        assert!(!cluster.container_cgroups().is_empty(), "the task should still be running");
        return;
    };

    repair(&disk);
    cluster.start_agent().expect("the agent should restart");
    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
}

#[tokio::test]
async fn unmounted_disk_stops_agent_but_not_tasks() {
    let unmount = |disk: &Disk| disk.vanish().expect("the disk should unmount");
    let remount: fn(&Disk) = |disk| disk.remount().expect("the disk should mount again");
    check_disk_failure(
        unmount,
        Some(remount),
        "was removed, replaced or unmounted while this process",
    )
    .await;
}

/// This test has no repair step, because after an error ext4 stays read-only for as long as the
/// file system is in use.
#[tokio::test]
async fn read_only_disk_stops_agent_but_not_tasks() {
    let abort = |disk: &Disk| disk.abort().expect("the disk should become read-only");
    check_disk_failure(abort, None, "became read-only").await;
}

/// Corrupts a byte in the first record of the store's MANIFEST. Damage at the end would look like
/// an incomplete write.
fn damage_manifest(store: &Path) {
    let files = store
        .read_dir()
        .expect("the directory should be readable")
        .map(|entry| entry.expect("the entry should be readable").path());
    let is_manifest = |path: &std::path::PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("MANIFEST-"))
    };
    let path = files.filter(is_manifest).max().expect("the store should have a MANIFEST");
    let mut bytes = fs::read(&path).expect("the file should be readable");
    bytes[20] ^= 0x55;
    fs::write(&path, bytes).expect("the write should succeed");
}

#[tokio::test]
async fn repaired_agent_keeps_tasks() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    let work_dir = cluster.agent_work_dir().display().to_string();
    let repair = |cluster: &Cluster, extra_args: &[&str]| {
        let arguments = [&["agent", "repair", "--work-dir", &work_dir], extra_args].concat();
        let output = cluster.mezzo(&arguments).expect("mezzo should run");
        let text = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8_lossy(&text).into_owned())
    };
    let (code, text) = repair(&cluster, &[]);
    assert!(code == Some(1) && text.contains("is in use by process"), "{text}");

    cluster.kill_agent().expect("the agent should be killed");
    damage_manifest(&cluster.agent_work_dir().join("meta"));
    cluster.start_agent().expect_err("the agent should reject a damaged store");
    assert!(cluster.logs().contains("`mezzo agent repair`"), "{}", cluster.logs());

    let (code, text) = repair(&cluster, &[]);
    assert!(code == Some(1) && text.contains("nothing was changed"), "{text}");
    let (code, text) = repair(&cluster, &["--yes"]);
    assert!(code == Some(0) && text.contains("1 tasks, 1 containers"), "{text}");

    cluster.start_agent().expect("the agent should restart");
    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
}

#[tokio::test]
async fn repaired_master_keeps_cluster() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    probe.launch(task("runs").shell(script_until_go_file(&cluster)));
    probe.until_running("runs").await;

    cluster.kill_master().expect("the master should be killed");
    damage_manifest(&cluster.master_work_dir().join("store"));
    cluster.start_master().expect_err("the master should reject a damaged store");
    assert!(cluster.logs().contains("`mezzo master repair`"), "{}", cluster.logs());

    let work_dir = cluster.master_work_dir().display().to_string();
    let output = cluster.mezzo(&["master", "repair", "--yes", "--work-dir", &work_dir]);
    let output = output.expect("the command should run");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("the damaged store is kept as"), "{text}");

    cluster.start_master().expect("the master should restart");
    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "runs").await;
}

#[tokio::test]
async fn rejects_work_dir_of_another_daemon() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let master = cluster.master_work_dir();
    let agent = cluster.agent_work_dir();
    let start = |daemon: &str, work_dir: &Path| {
        let runtime = cluster.directory().join("other-run").display().to_string();
        let work_dir = work_dir.display().to_string();
        let mut arguments = vec![daemon, "--port=0", "--work-dir", &work_dir];
        if daemon == "agent" {
            arguments.extend(["--runtime-dir", &runtime, "--resources=cpus:1;mem:64;disk:64"]);
        }
        let output = cluster.mezzo(&arguments).expect("mezzo should run");
        assert_eq!(output.status.code(), Some(1));
        String::from_utf8_lossy(&output.stderr).into_owned()
    };

    for (daemon, work_dir, expected_message) in [
        ("master", &agent, "is the work directory of an agent"),
        ("agent", &master, "is the work directory of a master"),
        ("master", &master, "is in use by process"),
        ("agent", &agent, "is in use by process"),
    ] {
        let text = start(daemon, work_dir);
        assert!(text.contains(expected_message), "{text}");
    }
}
