//! Tests that containers keep running when the agent or the launcher dies, and that the agent can
//! recover them.

use super::*;
use crate::test_process::TestProcess;

#[tokio::test(flavor = "multi_thread")]
async fn containers_outlive_the_agent() {
    let mut f = Fixture::new().await;
    let mut processes = BTreeMap::new();
    for id in ["stays", "ends", "orphan"] {
        f.containers.launch(spec(id, "while ! [ -e go ]; do sleep 0.05; done; exit 3"));
        processes.insert(id, f.expect_started().await);
    }

    // "orphan" has no record, "prepared" never started, and "older" is from another boot.
    let record = |f: &Fixture, id: &str| f.record(id, processes[id].0, processes[id].1);
    let mut records = vec![record(&f, "stays"), record(&f, "ends"), f.record("prepared", 0, 0)];
    records.push(ContainerRecord { boot_id: "another".to_owned(), ..f.record("older", 1, 1) });

    // The container "ends" exits while no agent runs.
    f.containers.stop().await;
    fs::write(f.sandbox("ends").join("go"), "").expect("go");
    let (pid, ticks) = processes["ends"];
    let pidfd = mezzo_agent_sys::PidFd::open_started(pid, ticks).expect("open");
    if let Some(process) = pidfd {
        assert!(process.wait(Some(WAIT_TIMEOUT)).expect("wait"));
    }

    let (mut f, observed) = f.restart(records).await;
    let (pid, start_time_ticks) = processes["stays"];
    let running = |(pid, start_time_ticks)| ObservedState::Running {
        pid,
        start_time_ticks,
        limitation: None,
    };
    assert_eq!(observed[&ContainerId::from("stays")], running((pid, start_time_ticks)));
    assert_eq!(observed[&ContainerId::from("orphan")], running(processes["orphan"]));
    assert_eq!(
        observed[&ContainerId::from("ends")],
        ObservedState::Ended { exit: CommandExit::Status(3 << 8), limitation: None }
    );
    assert_eq!(observed[&ContainerId::from("prepared")], ObservedState::NotStarted);
    assert_eq!(observed.len(), 4);

    for id in ["ends", "prepared"] {
        f.containers.destroy(&id.into());
        f.expect_destroyed(id).await;
    }
    f.containers.destroy(&"orphan".into());
    assert_eq!(f.expect_exited().await, CommandExit::Status(nix::libc::SIGKILL));
    f.expect_destroyed("orphan").await;

    fs::write(f.sandbox("stays").join("go"), "").expect("go");
    assert_eq!(f.expect_exited().await, CommandExit::Status(3 << 8));
    f.containers.destroy(&"stays".into());
    f.expect_destroyed("stays").await;
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_with_an_impossible_id_does_not_stop_the_recovery() {
    let f = Fixture::new().await;
    let ids = ["a b", "launcher"];
    let records = ids.map(|id| f.record(id, 0, 0)).to_vec();

    let (mut f, observed) = f.restart(records).await;

    for id in ids {
        assert_eq!(observed[&ContainerId::from(id)], ObservedState::NotStarted);
        f.containers.destroy(&id.into());
        f.expect_destroyed(id).await;
    }
    assert_eq!(launcher_pids(&f.root).len(), 1);
    f.finish().await;
}

/// Returns the pids of the launcher processes. Filters by process name, because the launcher's
/// cgroup may also contain the zygote, a helper process from which containers are forked.
fn launcher_pids(root: &str) -> Vec<i32> {
    let name = |pid: &i32| fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let all = hierarchies().flat_map(|dir| pids_in(&dir.join(root).join("launcher")));
    let mut pids: Vec<i32> = all.filter(|pid| name(pid) == "mezzo-launcher\n").collect();
    pids.sort_unstable();
    pids.dedup();
    pids
}

impl Fixture {
    /// Kills the launcher, and waits until the containerizer knows. Returns its process id.
    pub(super) async fn kill_launcher(&self) -> i32 {
        let pids = launcher_pids(&self.root);
        let [launcher] = pids.as_slice() else { panic!("one launcher: {pids:?}") };
        let process = mezzo_agent_sys::PidFd::open(*launcher).expect("the launcher");
        process.signal(nix::libc::SIGKILL).expect("kill");
        assert!(process.wait(Some(WAIT_TIMEOUT)).expect("wait"));
        // Wait until the containerizer notices that the launcher is dead. Until then it would send
        // requests over the dead connection, and they would fail.
        self.wait_until("the launcher's end is noticed", |f| !f.containers.has_launcher()).await;
        *launcher
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_outlive_the_launcher() {
    let mut f = Fixture::new().await;
    f.containers.launch(spec("old", "while ! [ -e go ]; do sleep 0.05; done; exit 4"));
    f.expect_started().await;
    let old_launcher_pid = f.kill_launcher().await;

    // The agent starts a new launcher for the container "new". That launcher does not know the
    // container "old", so the agent detects the exit of "old" through a pidfd and reads the status
    // from its exit status file.
    f.containers.launch(spec("new", "exit 5"));
    let mut exits = BTreeMap::new();
    f.expect_started().await;
    exits.insert("new", f.expect_exited().await);
    assert_ne!(launcher_pids(&f.root), [old_launcher_pid]);

    fs::write(f.sandbox("old").join("go"), "").expect("go");
    exits.insert("old", f.expect_exited().await);
    assert_eq!(exits["new"], CommandExit::Status(5 << 8));
    assert_eq!(exits["old"], CommandExit::Status(4 << 8));

    for id in ["old", "new"] {
        f.containers.destroy(&id.into());
        f.expect_destroyed(id).await;
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_agent_upgrades_the_running_launcher() {
    let mut f = Fixture::new().await;
    let mut records = Vec::new();
    for id in ["stays", "ends"] {
        f.containers.launch(spec(id, "while ! [ -e go ]; do sleep 0.05; done; exit 8"));
        let (pid, ticks) = f.expect_started().await;
        records.push(f.record(id, pid, ticks));
    }
    let pids = launcher_pids(&f.root);
    let [pid] = pids.as_slice() else { panic!("one launcher: {pids:?}") };

    // Make a modified copy of the launcher binary, and let a subprocess write it. If this process
    // wrote the copy, a child that another test forks could inherit the open file, and executing
    // the copy would fail with `ETXTBSY`.
    let new_launcher = f.temp_dir.path().join("mezzo-launcher");
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "cp \"$1\" \"$2\" && printf later >>\"$2\"", "sh"]);
    assert!(shell.arg(launcher()).arg(&new_launcher).status().expect("sh").success());

    f.containers.stop().await;
    fs::write(f.sandbox("ends").join("go"), "").expect("go");
    let (mut f, observed) = f.restart_with(records, new_launcher.clone()).await;
    assert_eq!(launcher_pids(&f.root), [*pid], "the same process");
    let image = fs::read(format!("/proc/{pid}/exe")).expect("image");
    assert!(image == fs::read(&new_launcher).expect("program"), "another program");

    assert!(matches!(observed[&ContainerId::from("stays")], ObservedState::Running { .. }));
    match observed[&ContainerId::from("ends")] {
        ObservedState::Running { .. } => {
            assert_eq!(f.expect_exited().await, CommandExit::Status(8 << 8));
        }
        ObservedState::Ended { exit, .. } => assert_eq!(exit, CommandExit::Status(8 << 8)),
        ObservedState::NotStarted | ObservedState::Launching | ObservedState::Failed { .. } => {
            panic!("the container should have started")
        }
    }

    f.containers.launch(spec("new", "exit 5"));
    f.expect_started().await;
    assert_eq!(f.expect_exited().await, CommandExit::Status(5 << 8));
    fs::write(f.sandbox("stays").join("go"), "").expect("go");
    assert_eq!(f.expect_exited().await, CommandExit::Status(8 << 8));

    for id in ["stays", "ends", "new"] {
        f.containers.destroy(&id.into());
        f.expect_destroyed(id).await;
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_outlive_both_agent_and_launcher() {
    let mut f = Fixture::new().await;
    let mut records = Vec::new();
    for id in ["runs", "ended"] {
        f.containers.launch(spec(id, "while ! [ -e go ]; do sleep 0.05; done; exit 6"));
        let (pid, ticks) = f.expect_started().await;
        records.push(f.record(id, pid, ticks));
    }

    for pid in launcher_pids(&f.root) {
        let process = mezzo_agent_sys::PidFd::open(pid).expect("the launcher");
        process.signal(nix::libc::SIGKILL).expect("kill");
        assert!(process.wait(Some(WAIT_TIMEOUT)).expect("wait"));
    }
    f.containers.stop().await;

    fs::write(f.sandbox("ended").join("go"), "").expect("go");
    let ended = &records[1];
    let process = mezzo_agent_sys::PidFd::open_started(ended.pid, ended.start_time_ticks);
    if let Some(process) = process.expect("open") {
        assert!(process.wait(Some(WAIT_TIMEOUT)).expect("wait"));
    }

    let (mut f, observed) = f.restart(records).await;
    assert_eq!(
        observed[&ContainerId::from("ended")],
        ObservedState::Ended { exit: CommandExit::Status(6 << 8), limitation: None }
    );
    assert!(matches!(observed[&ContainerId::from("runs")], ObservedState::Running { .. }));

    fs::write(f.sandbox("runs").join("go"), "").expect("go");
    assert_eq!(f.expect_exited().await, CommandExit::Status(6 << 8));
    for id in ["ended", "runs"] {
        f.containers.destroy(&id.into());
        f.expect_destroyed(id).await;
    }
    f.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_launch_is_cancelled_while_it_fetches() {
    let mut f = Fixture::new().await;
    // A server that accepts and never answers.
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let uri = format!("http://{}/file", server.local_addr().expect("address"));
    f.containers.launch(with_task(spec("slow", "true"), |task| {
        let uri = v1::command_info::Uri { value: uri, ..Default::default() };
        task.command.as_mut().expect("command").uris.push(uri);
    }));

    let accepted = tokio::task::spawn_blocking(move || server.accept().expect("a connection"));
    let _connection = tokio::time::timeout(WAIT_TIMEOUT, accepted)
        .await
        .expect("the wait should not time out")
        .expect("accepted");

    f.containers.destroy(&"slow".into());
    f.expect_destroyed("slow").await;
    f.finish().await;
}

#[test]
fn detects_reused_pid() {
    let child = TestProcess::sleeping();
    let pid = child.pid();
    let stale_process = super::process::Process { pid, start_time_ticks: 1 };
    assert!(stale_process.open().expect("open").is_none());
    stale_process.signal(nix::libc::SIGKILL).expect("nothing to signal");
    let ticks = mezzo_agent_sys::start_time(pid).expect("start time");
    assert!(
        super::process::Process { pid, start_time_ticks: ticks }.open().expect("open").is_some()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn termination_message_is_truncated_and_survives_a_restart() {
    let mut f = Fixture::new().await;
    let line = "until test -e go; do sleep 0.01; done; yes | head -c 20000 >.termination-log";
    f.containers.launch(spec("c1", line));
    let (pid, start_time_ticks) = f.expect_started().await;
    let records = vec![f.record("c1", pid, start_time_ticks)];

    f.containers.stop().await;
    fs::write(f.sandbox("c1").join("go"), "").unwrap();
    let process = Process { pid, start_time_ticks };
    f.wait_until("the command should exit", |_| process.open().unwrap().is_none()).await;
    let (mut f, _) = f.restart(records).await;

    let data = b"y\n".repeat(mezzo_types::TERMINATION_MESSAGE_BYTES_MAX / 2);
    assert_eq!(f.next_event().await, ContainerEvent::Reported { container: "c1".into(), data });
    assert_eq!(f.expect_exited().await, CommandExit::Status(0));

    f.containers.destroy(&"c1".into());
    f.expect_destroyed("c1").await;
    f.finish().await;
}
