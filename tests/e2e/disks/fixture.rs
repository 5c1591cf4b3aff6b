//! A cluster whose agent measures disk usage often, for the tests of disk isolation.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use mezzo_sdk::resource::{reserved, scalar, volume};
use mezzo_sdk::v1::resource::DiskInfo;
use mezzo_sdk::v1::resource::disk_info::{Source, source};
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::v1::{AgentId, Resource, TaskState, TaskStatus};
use mezzo_sdk::{Master, Task};
use mezzo_tests_harness::{Cluster, Disk, Options};
use serde_json::{Value, json};

use crate::framework::{Probe, task};

pub(super) const ROLE: &str = "db";
/// Shell command that waits for [`Fixture::go`].
pub(super) const WAIT: &str = "until rm $MESOS_SANDBOX/go 2>/dev/null; do sleep 0.2; done";

pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    pub(super) probe: Probe,
    _disk: Option<Disk>,
}

impl Fixture {
    pub(super) async fn start(flags: &[&str]) -> Result<Self> {
        Self::on_disk(flags, |_| Ok(None)).await
    }

    /// Starts a cluster after `mount` has mounted the work directory. The agent has a PATH disk in
    /// `extra` there.
    pub(super) async fn on_disk(
        flags: &[&str],
        mount: impl FnOnce(&Path) -> Result<Option<Disk>>,
    ) -> Result<Self> {
        let amount = |name| json!({"name": name, "type": "SCALAR", "scalar": {"value": 4096}});
        let mut resources = ["cpus", "mem", "disk", "disk"].map(amount);
        resources[3]["disk"] = json!({"source": {"type": "PATH", "path": {"root": "extra"}}});
        let mut cluster = Cluster::prepare(Options {
            resources: json!(resources).to_string(),
            ..Options::default()
        })?;

        let disk = mount(&cluster.agent_work_dir())?;
        cluster.set_agent_flags(&[flags, &["--container-disk-watch-interval=300ms"]].concat());
        cluster.start_master()?;
        cluster.start_agent()?;
        Ok(Fixture { probe: Probe::connect_in_role(&cluster, ROLE).await, cluster, _disk: disk })
    }

    pub(super) async fn launch(&mut self, task: Task) {
        let id = task.id().to_owned();
        self.probe.launch(task);
        self.probe.until_running(&id).await;
    }

    pub(super) async fn assert_succeeds(&mut self, task: Task) {
        let id = task.id().to_owned();
        self.probe.launch(task);
        self.assert_finishes(&id).await;
    }

    pub(super) async fn assert_finishes(&mut self, id: &str) {
        let status = self.probe.until_ended(id).await;
        let stderr = || fs::read_to_string(self.sandbox(id).join("stderr"));
        assert_eq!(
            status.state(),
            TaskState::TaskFinished,
            "{status:?}\n{:?}\n{}",
            stderr(),
            self.cluster.logs()
        );
    }

    /// Uses up the queued offers, which may contain a volume with its old size.
    pub(super) async fn skip_rescinded_offers(&mut self) {
        self.probe.run_on_new_offers("skip", "true").await;
    }

    pub(super) fn sandbox(&self, task: &str) -> PathBuf {
        let status = &self.probe.updates[task][0];
        let agent = &status.agent_id.as_ref().expect("the status should name the agent").value;
        let frameworks = self.cluster.agent_work_dir().join(format!("slaves/{agent}/frameworks"));
        let framework = fs::read_dir(frameworks).into_iter().flatten().flatten().next();
        framework
            .map(|entry| entry.path())
            .unwrap_or_default()
            .join(format!("executors/{task}/runs/latest"))
    }

    /// Lets a task continue after [`WAIT`].
    pub(super) fn go(&self, task: &str) -> Result<()> {
        Ok(fs::write(self.sandbox(task).join("go"), "")?)
    }

    pub(super) fn restart_agent(&mut self) -> Result<()> {
        self.cluster.kill_agent()?;
        self.cluster.start_agent()
    }

    /// Runs `mezzo`, which must succeed, and returns its output.
    pub(super) fn mezzo(&self, arguments: &[&str]) -> Result<String> {
        let output = self.cluster.mezzo(arguments)?;
        ensure!(output.status.success(), "mezzo {arguments:?} failed: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(super) fn volumes(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.mezzo(&["volumes", "ls", "--output=json"])?)?)
    }

    /// Waits until the agent's gauge `name`, with a label of this value, has `mib` whole MiB.
    pub(super) async fn until_gauge(&mut self, name: &str, label: &str, mib: u64) {
        let is_reached =
            || gauge(&self.cluster, name, label).is_some_and(|bytes| bytes as u64 >> 20 == mib);
        self.probe.until_seen(&format!("{name} of {label} to be {mib} MiB"), is_reached).await;
    }

    /// Reserves 64 MB of the PATH disk, and creates [`data_volume`] there.
    pub(super) async fn create_volume(&self, mb: f64) -> Result<(Master, AgentId)> {
        let master = Master::connect(self.cluster.address()).await?;
        let agent = master.agents().await?.agents.remove(0).agent_info.id.unwrap_or_default();
        master.reserve_resources(agent.clone(), [], [path_disk(64.0)]).await?;
        master.create_volumes(agent.clone(), [data_volume(mb)]).await?;
        Ok((master, agent))
    }
}

fn gauge(cluster: &Cluster, name: &str, label: &str) -> Option<f64> {
    let metrics = cluster.get(cluster.agent_address(), "/metrics").ok()?;
    let name = format!("mezzo_{name}{{");
    let label = format!("=\"{label}\"");
    let line = metrics.lines().find(|line| line.starts_with(&name) && line.contains(&label))?;
    line.rsplit(' ').next()?.parse().ok()
}

pub(super) fn path_disk(mb: f64) -> Resource {
    let path = Some(source::Path { root: Some("extra".to_owned()) });
    let source = Some(Source { r#type: source::Type::Path as i32, path, ..Source::default() });
    let disk = Some(Box::new(DiskInfo { source, ..DiskInfo::default() }));
    reserved(Resource { disk, ..scalar("disk", mb) }, ROLE, None)
}

/// Returns the persistent volume `v1`, which tasks find at `data`.
pub(super) fn data_volume(mb: f64) -> Resource {
    volume(path_disk(mb), "v1", "data")
}

/// Returns a task whose script ends at the first error. In the script, `put N FILE` appends N MiB
/// to a file.
pub(super) fn writer(id: &str, script: &str) -> Task {
    let script = format!("set -e; put() {{ dd if=/dev/zero bs=1M count=$1 >>$2; }}; {script}");
    task(id).cpus(1.0).mem(256.0).shell(script)
}

#[track_caller]
pub(super) fn assert_limited(status: &TaskStatus, message: &str) {
    assert_eq!(
        (status.state(), status.reason()),
        (TaskState::TaskFailed, Reason::ContainerLimitationDisk),
        "{status:?}"
    );
    assert!(status.message().contains(message), "{status:?}");
}
