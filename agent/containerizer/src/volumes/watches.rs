//! The baselines of the tasks with `lifecycle.watch_volumes`. They outlast their tasks, but not
//! the agent's process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use mezzo_agent_container::ContainerSpec;
use mezzo_agent_sys::file_time;
use mezzo_permits::Permits;
use mezzo_proto::v1::agent::VolumeChanges;
use mezzo_types::{ContainerId, ContainerRequest, FrameworkId, top_level_role};
use nix::sys::statfs::{
    BTRFS_SUPER_MAGIC, EXT4_SUPER_MAGIC, F2FS_SUPER_MAGIC, FsType, XFS_SUPER_MAGIC, statfs,
};
use parking_lot::Mutex;
use tokio::task::JoinError;

use super::baseline::{Allowance, Baseline, Changes, Doubt, Tree};
use super::views::source_path;
use super::{list, locate};
use crate::mailbox::Mailboxes;
use crate::{Container, blocking};

/// Maximum number of watches, which then take about 50 MB. Beyond it, the team with the most
/// watches loses its oldest.
const WATCHES_MAX: usize = 512;
/// Age at which a watch is dropped. Its release has succeeded or failed long before.
const AGE_MAX: Duration = Duration::from_hours(6);
/// Time for one examination, which suffices for millions of cached files. A site may be down
/// meanwhile.
const EXAMINATION_TIME_MAX: Duration = Duration::from_secs(20);
/// Number of milliseconds that a launch waits for the clock of files. A tick takes at most 10.
const TICK_WAITS_MAX: u32 = 1000;
/// File systems that use the machine's clock, and set the ctime at a write through `mmap`. tmpfs
/// does not.
const RELIABLE: [FsType; 4] =
    [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, BTRFS_SUPER_MAGIC, F2FS_SUPER_MAGIC];

#[derive(Clone, Debug)]
struct Watch {
    framework: FrameworkId,
    task: String,
    container: ContainerId,
    team: String,
    added: Instant,
    /// Empty until the task's command is about to start.
    baselines: Result<Vec<Arc<Baseline>>, Doubt>,
}

/// Tells what has changed in the persistent volumes of tasks since their starts.
#[derive(Debug)]
pub struct VolumeWatches {
    /// Oldest first.
    watches: Mutex<Vec<Watch>>,
    mailboxes: Mailboxes,
    /// One thread for each team, because a task can block an examination for hours.
    threads: Permits<String>,
}

impl VolumeWatches {
    pub(crate) fn new(mailboxes: Mailboxes) -> Self {
        VolumeWatches { watches: Mutex::default(), mailboxes, threads: Permits::new(1) }
    }

    /// Notes a launch, so that a task that never starts is known to have changed nothing.
    pub(crate) fn add(&self, spec: &ContainerSpec) {
        let Some(task) = watched_task(spec) else { return };
        let mut watches = self.watches.lock();
        watches.retain(|watch| watch.added.elapsed() < AGE_MAX);
        watches.push(Watch {
            framework: spec.framework_id.clone(),
            task: task.to_owned(),
            container: spec.container_id.clone(),
            team: top_level_role(&spec.role()).to_owned(),
            added: Instant::now(),
            baselines: Ok(Vec::new()),
        });

        if watches.len() > WATCHES_MAX {
            let oldest = oldest_of_largest_team(&watches);
            watches.remove(oldest);
        }
    }

    /// Takes the baselines, after the agent's own changes and before the command starts. `pod`
    /// holds the volumes of its tasks. A task can make this call block for hours.
    pub(crate) fn begin(
        &self,
        work_dir: &Path,
        spec: &ContainerSpec,
        request: &ContainerRequest,
        pod: Option<&Container>,
    ) {
        if watched_task(spec).is_none() {
            return;
        }

        let trees = writable_trees(work_dir, spec, request, pod);
        let baselines = trees.ok_or(Doubt::UnknownTask).and_then(take_baselines);
        let mut watches = self.watches.lock();
        if let Some(watch) = watches.iter_mut().find(|watch| watch.container == spec.container_id) {
            watch.baselines = baselines;
        }
    }

    /// Examines each volume of a framework's tasks once, against its earliest baseline.
    ///
    /// # Errors
    /// The agent is stopping.
    pub async fn examine(
        &self,
        framework: &str,
        tasks: &[String],
    ) -> Result<VolumeChanges, JoinError> {
        let team = self.find(framework, tasks).first().map(|watch| watch.team.clone());
        let permit = self.threads.acquire(team.unwrap_or_default(), 1).await;

        // The baselines of a container that is gone are final, so this check comes first.
        let exists = |watch: &Watch| self.mailboxes.contains(&watch.container);
        let is_running = self.find(framework, tasks).iter().any(exists);
        let watches = self.find(framework, tasks);
        let knows_all = tasks.iter().all(|task| watches.iter().any(|watch| watch.task == *task));

        let examination = blocking::spawn(move || {
            let _permit = permit;
            let mut changes = Changes::default();
            let outcome = if knows_all {
                examine_all(watches, &mut changes)
            } else {
                Err(Doubt::UnknownTask)
            };
            VolumeChanges {
                paths: changes.paths.into_iter().collect(),
                has_more: changes.has_more,
                doubt: outcome.err().map(|doubt| doubt.to_string()).unwrap_or_default(),
                is_running,
            }
        });
        examination.await
    }

    fn find(&self, framework: &str, tasks: &[String]) -> Vec<Watch> {
        let is_wanted =
            |watch: &&Watch| watch.framework.as_str() == framework && tasks.contains(&watch.task);
        self.watches.lock().iter().filter(is_wanted).cloned().collect()
    }
}

/// Returns the id of a task that asks for a watch.
fn watched_task(spec: &ContainerSpec) -> Option<&str> {
    let task = spec.task()?;
    task.lifecycle.as_ref()?.watch_volumes().then_some(task.task_id.value.as_str())
}

fn oldest_of_largest_team(watches: &[Watch]) -> usize {
    let mut teams = BTreeMap::new();
    for (position, watch) in watches.iter().enumerate() {
        let (count, _) = teams.entry(&watch.team).or_insert((0_usize, position));
        *count += 1;
    }
    teams.into_values().max().map_or(0, |(_, oldest)| oldest)
}

/// Returns `None` if a volume has no location.
fn writable_trees(
    work_dir: &Path,
    spec: &ContainerSpec,
    request: &ContainerRequest,
    pod: Option<&Container>,
) -> Option<Vec<Tree>> {
    let mut held = list(work_dir, &spec.resources).ok()?;
    if let Some(pod) = pod {
        held.extend(list(work_dir, &pod.demand.resources).ok()?);
    }

    let mut trees = Vec::new();
    for volume in held.into_iter().filter(|volume| !volume.read_only) {
        let target = volume.container_path.into();
        trees.push(Tree { volume: volume.path, subpath: PathBuf::new(), target });
    }
    for (mount, view) in request.views().filter(|(mount, _)| !mount.read_only) {
        let mut granted = spec.viewed_volumes.iter();
        let volume =
            granted.find(|volume| volume.persistence_id() == Some(&view.persistence_id))?;
        let volume = locate(work_dir, volume).ok()?.path;
        trees.push(Tree { volume, subpath: source_path(view), target: (&mount.target).into() });
    }
    Some(trees)
}

fn take_baselines(trees: Vec<Tree>) -> Result<Vec<Arc<Baseline>>, Doubt> {
    let mut allowance = Allowance::new();
    let mut baselines = Vec::new();
    for tree in trees {
        let file_system = statfs(&tree.volume).map_err(std::io::Error::from)?;
        if !RELIABLE.contains(&file_system.filesystem_type()) {
            return Err(Doubt::FileSystem);
        }
        baselines.push(Arc::new(Baseline::take(tree, &mut allowance)?));
    }

    // The task's first write must get a later time than the baselines.
    for _ in 0..TICK_WAITS_MAX {
        if baselines.iter().all(|baseline| baseline.time <= file_time()) {
            return Ok(baselines);
        }
        sleep(Duration::from_millis(1));
    }
    Err(Doubt::Clock)
}

fn examine_all(watches: Vec<Watch>, changes: &mut Changes) -> Result<(), Doubt> {
    let mut baselines = Vec::new();
    for watch in watches {
        baselines.extend(watch.baselines?);
    }
    baselines.sort_by_key(|baseline| baseline.instant);

    let mut earliest = BTreeMap::new();
    for baseline in &baselines {
        earliest.entry((&baseline.tree.volume, &baseline.tree.subpath)).or_insert(baseline);
    }

    let deadline = Instant::now() + EXAMINATION_TIME_MAX;
    for baseline in earliest.values() {
        baseline.examine(deadline, changes)?;
    }
    Ok(())
}
