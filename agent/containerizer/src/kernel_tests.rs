//! Tests with the real kernel and launcher. They require root.

mod cgroup_entry;
mod checks;
mod commands;
mod escapes;
mod executors;
mod isolators;
mod leftover_memory;
mod process_limit;
mod sample_isolator;
mod survival;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use mezzo_agent_container::{
    Check, CheckKind, CheckOutcome, CommandExit, ContainerEvent, ContainerSpec, LaunchStage,
    ObservedState, Probe, Workload,
};
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_proto::v1;
use mezzo_types::{ContainerId, Resources};
use tokio::sync::mpsc;

use super::*;
use crate::gpus::{GpuOptions, Gpus, discover};
use crate::isolators::{IsolationOptions, Isolator};

/// Maximum wait for one event before a test fails. It is long because the suite `vm` may emulate
/// the processor.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the path of the launcher binary.
fn launcher() -> PathBuf {
    let test_binary = std::env::current_exe().expect("own path");
    let path = std::env::var_os("MEZZO_LAUNCHER").map(PathBuf::from).or_else(|| {
        test_binary.ancestors().skip(1).map(|dir| dir.join("mezzo-launcher")).find(|p| p.is_file())
    });
    path.expect("mezzo-launcher should be built; run the tests with `cargo xtask test NAME`")
}

/// A containerizer with temporary directories and a cgroup root that only this test uses.
struct Fixture {
    root: Root,
    temp_dir: tempfile::TempDir,
    containers: Containerizer,
    events: mpsc::Receiver<ContainerEvent>,
    /// Additional isolators of the test, which are kept across simulated restarts.
    additional: Vec<Arc<dyn Isolator>>,
}

/// Name of a cgroup root. Dropping it removes the cgroups, even if the test fails.
struct Root(String);

impl std::ops::Deref for Root {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        let mut dirs: Vec<PathBuf> = hierarchies().map(|dir| dir.join(&self.0)).collect();
        for name in container_cgroups(&self.0).iter().map(String::as_str).chain(["launcher"]) {
            dirs.splice(0..0, hierarchies().map(|dir| dir.join(&self.0).join(name)));
        }

        for pid in dirs.iter().flat_map(|dir| pids_in(dir)) {
            if let Ok(process) = mezzo_agent_sys::PidFd::open(pid) {
                let _ = process.signal(nix::libc::SIGKILL);
                let _ = process.wait(Some(WAIT_TIMEOUT));
            }
        }

        for dir in &dirs {
            let _ = fs::remove_dir(dir);
            // Removing the parent succeeds only after its last child is gone.
            let _ = dir.parent().map(fs::remove_dir);
        }
    }
}

fn pids_in(group: &Path) -> Vec<i32> {
    let text = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

impl Fixture {
    async fn new() -> Self {
        Self::with_gpus(Gpus::default()).await
    }

    async fn with_gpus(gpus: Gpus) -> Self {
        Self::with_options(IsolationOptions { gpus, ..IsolationOptions::default() }).await
    }

    async fn with_options(options: IsolationOptions) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let root = format!("mezzo-test-{}-containers-{number}/root", std::process::id());
        let temp_dir = tempfile::tempdir().expect("tempdir");
        let additional = options.additional.clone();
        let (containers, events) =
            Self::start_with(temp_dir.path(), &root, launcher(), options).await;
        let observed = containers.recover(Vec::new()).await.expect("recover");
        assert_eq!(observed, BTreeMap::new());
        Fixture { temp_dir, root: Root(root), containers, events, additional }
    }

    async fn start_with(
        temp_dir: &Path,
        root: &str,
        launcher: PathBuf,
        options: IsolationOptions,
    ) -> (Containerizer, mpsc::Receiver<ContainerEvent>) {
        let mut config =
            ContainerizerConfig::new(temp_dir.join("work"), temp_dir.join("run"), launcher);
        config.cgroups_root = root.to_owned();
        config.isolation.push_str(",gpus");
        config.isolation_options = options;
        // Keeps cached files even if the machine's disk is nearly full.
        config.images.disk_headroom = 0.0;
        // eBPF accounting is covered by the tests of the whole agent instead.
        config.accounts.enabled = false;
        config.agent_endpoint = "127.0.0.1:5051".to_owned();

        let (sender, events) = mpsc::channel(16);
        let containers = Containerizer::start(config, sender).await.expect("root and cgroups");
        (containers, events)
    }

    /// Simulates a crash of the agent, and starts a new containerizer with these records.
    async fn restart(
        self,
        records: Vec<ContainerRecord>,
    ) -> (Self, BTreeMap<ContainerId, ObservedState>) {
        self.restart_with(records, launcher()).await
    }

    async fn restart_with(
        mut self,
        records: Vec<ContainerRecord>,
        launcher: PathBuf,
    ) -> (Self, BTreeMap<ContainerId, ObservedState>) {
        self.containers.stop().await;
        drop(self.containers);
        let options =
            IsolationOptions { additional: self.additional.clone(), ..Default::default() };
        let (containers, events) =
            Self::start_with(self.temp_dir.path(), &self.root, launcher, options).await;
        let observed = containers.recover(records).await.expect("recover");
        self = Fixture { containers, events, ..self };
        (self, observed)
    }

    /// Skips `ExitDelayed`, which depends on the machine's load.
    async fn next_event(&mut self) -> ContainerEvent {
        loop {
            let event = tokio::time::timeout(WAIT_TIMEOUT, self.events.recv())
                .await
                .expect("an event in time")
                .expect("the containerizer should be running");
            if !matches!(event, ContainerEvent::ExitDelayed { .. }) {
                return event;
            }
        }
    }

    async fn expect_started(&mut self) -> (i32, u64) {
        match self.next_event().await {
            ContainerEvent::Started { pid, start_time_ticks, .. } => (pid, start_time_ticks),
            other => panic!("expected a start: {other:?}"),
        }
    }

    async fn expect_exited(&mut self) -> CommandExit {
        match self.next_event().await {
            ContainerEvent::Exited { exit, .. } => exit,
            other => panic!("expected an exit: {other:?}"),
        }
    }

    async fn expect_destroyed(&mut self, id: &str) {
        assert_eq!(self.next_event().await, ContainerEvent::Destroyed { container: id.into() });
        self.containers.forget(&id.into());
    }

    async fn wait_until(&self, description: &str, condition: impl Fn(&Self) -> bool) {
        let waiting = async {
            while !condition(self) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, waiting).await.expect(description);
    }

    fn output(&self, id: &str, name: &str) -> String {
        fs::read_to_string(self.sandbox(id).join(name)).expect("output")
    }

    fn sandbox(&self, id: &str) -> PathBuf {
        let paths = self.containers.paths(&"a".into(), &"f".into(), &id.into(), &id.into());
        paths.expect("sandbox paths").sandbox
    }

    fn record(&self, id: &str, pid: i32, start_time_ticks: u64) -> ContainerRecord {
        ContainerRecord {
            container_id: id.to_owned(),
            boot_id: self.containers.boot_id().to_owned(),
            pid,
            start_time_ticks,
            sandbox: self.sandbox(id).display().to_string(),
            ..Default::default()
        }
    }

    /// Ends the test, and checks that no cgroup and no launcher is left.
    async fn finish(self) {
        assert_eq!(container_cgroups(&self.root), [""; 0], "no container is left");
        self.containers.stop_and_clean_up().await;
        let root_dirs: Vec<PathBuf> = hierarchies().map(|dir| dir.join(&*self.root)).collect();
        let leftovers: Vec<&PathBuf> = root_dirs.iter().filter(|dir| dir.exists()).collect();
        assert!(leftovers.is_empty(), "{leftovers:?}");
    }
}

fn hierarchies() -> impl Iterator<Item = PathBuf> {
    crate::cgroups::CgroupMounts::probe()
        .expect("facts")
        .hierarchies
        .into_iter()
        .map(|h| h.mount_point)
}

/// Lists the cgroups of containers below a root cgroup, in all hierarchies.
fn container_cgroups(root: &str) -> Vec<String> {
    let mut names: Vec<String> = hierarchies()
        .filter_map(|dir| fs::read_dir(dir.join(root)).ok())
        .flatten()
        .filter_map(Result::ok)
        .filter(|entry| entry.path().is_dir() && entry.file_name() != "launcher")
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect();
    names.sort();
    names.dedup();
    names
}

fn scalar(name: &str, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..Default::default()
    }
}

fn spec(id: &str, shell_command: &str) -> ContainerSpec {
    ContainerSpec {
        container_id: id.into(),
        agent_id: "a".into(),
        framework_id: "f".into(),
        executor_id: id.into(),
        framework: Arc::default(),
        workload: Workload::Task(Arc::new(v1::TaskInfo {
            name: id.to_owned(),
            task_id: v1::TaskId { value: id.to_owned() },
            command: Some(v1::CommandInfo {
                value: Some(shell_command.to_owned()),
                ..Default::default()
            }),
            ..Default::default()
        })),
        user: "root".to_owned(),
        resources: Resources::from_proto(&[scalar("cpus", 1.0), scalar("mem", 32.0)])
            .expect("resources"),
        viewed_volumes: Resources::new(),
    }
}

fn with_task(mut spec: ContainerSpec, change: impl FnOnce(&mut v1::TaskInfo)) -> ContainerSpec {
    if let Workload::Task(task) = &mut spec.workload {
        change(Arc::make_mut(task));
    }
    spec
}
