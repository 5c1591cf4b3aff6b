//! The tasks of backups, restores and moves, with their storage and the agents' pauses. A step
//! knows only the variables and the views of its task.
//!
//! - `paused-state`: no task has written to a volume during a pass that is committed.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_backups::{
    Action, Chain, ErrorKind, Listing, Manifest, Outcome, Pass, Report, Repository, SavedVolume,
    Snapshot, SnapshotId, Step, Volume,
};
use mezzo_proto::v1::DurationInfo;
use mezzo_proto::v1::TaskState::{self, TaskFailed, TaskFinished, TaskRunning};
use mezzo_proto::v1::task_status::pause::Failure;
use mezzo_proto::v1::task_status::{Pause, Reason};
use mezzo_tests_scripted_master::{Task, View};

use crate::cluster::Cluster;
use crate::disks::{Content, Disks};

const STEP_MS: u64 = 1000;
/// The size of each volume's data.
const VOLUME_BYTES: u64 = 1 << 20;

/// The kind of an [`Action`] that belongs to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    Check,
    Upload,
    Prefill,
    Snapshot,
    Commit,
    Restore,
}

impl Work {
    pub fn of(action: &Action) -> Option<Work> {
        Some(match action {
            Action::Check => Work::Check,
            Action::Upload { .. } => Work::Upload,
            Action::Prefill { .. } => Work::Prefill,
            Action::Snapshot { .. } => Work::Snapshot,
            Action::Commit { .. } => Work::Commit,
            Action::Restore { .. } => Work::Restore,
            Action::List | Action::Definitions { .. } | Action::Forget { .. } => return None,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The step does nothing, and reports this error.
    Fails(ErrorKind),
    /// The step does its work, but is killed before it reports.
    Crashes,
    /// The step runs until the fault ends, or until its pause or its time is over.
    Hangs,
    /// The writers are thawed early. The step itself reports a success.
    LosesPause,
    /// The agent does not know pauses, so the task finishes while the writers run.
    IgnoresPause,
}

/// A volume as a step has read it.
#[derive(Clone)]
struct Reading {
    volume: String,
    content: Content,
}

/// The readings of a set, by the volumes' paths.
type Readings = BTreeMap<String, Reading>;

struct Running {
    step: Step,
    fault: Option<Fault>,
    started_ms: u64,
    at_start: Readings,
}

struct Committed {
    repository: Repository,
    snapshot: Snapshot,
    manifest: Manifest,
    readings: Readings,
}

#[derive(Default)]
pub struct Steps {
    /// Each fault applies to the steps of its kind that start from now on.
    pub faults: BTreeMap<Work, Fault>,
    /// The snapshots that users have asked to restore. All other restores belong to moves.
    pub requested: BTreeSet<SnapshotId>,
    /// The steps whose tasks have started, oldest first.
    pub history: Vec<Step>,
    running: BTreeMap<String, Running>,
    passes: BTreeMap<(Repository, String), Readings>,
    committed: Vec<Committed>,
}

impl Steps {
    /// Returns the snapshots that users can restore, oldest first.
    pub fn snapshots(&self) -> Vec<(Repository, Snapshot)> {
        let all = self.committed.iter();
        all.map(|saved| (saved.repository.clone(), saved.snapshot.clone())).collect()
    }

    pub fn listing(&self, repository: &Repository) -> Listing {
        let saved = self.committed.iter().filter(|saved| saved.repository == *repository);
        let pairs = saved.map(|saved| (saved.snapshot.clone(), saved.manifest.clone()));
        let (snapshots, manifests) = pairs.unzip();
        Listing { snapshots, manifests, ..Listing::default() }
    }

    /// Deletes snapshots, as a lifecycle rule of the bucket would.
    pub fn delete(&mut self, ids: &[SnapshotId]) {
        self.committed.retain(|saved| !ids.contains(&saved.snapshot.id));
    }

    /// Gives all manifests to another cluster.
    pub fn disown(&mut self) {
        for saved in &mut self.committed {
            saved.manifest.cluster = "other".to_owned();
        }
    }

    /// Returns the content of each volume of a snapshot, in the order of their names.
    pub fn contents(&self, id: &SnapshotId) -> Vec<Content> {
        let saved = self.committed.iter().find(|saved| saved.snapshot.id == *id).unwrap();
        saved.readings.values().map(|reading| reading.content).collect()
    }

    /// Returns the running task of a step of this kind.
    pub fn task(&self, work: Work, cluster: &Cluster) -> Option<Task> {
        let mut running = self.running.iter();
        let (id, _) = running.find(|(_, running)| Work::of(&running.step.action) == Some(work))?;
        cluster.tasks.get(id).cloned()
    }

    /// Returns the volumes whose writers are frozen.
    pub fn frozen(&self, cluster: &Cluster) -> BTreeSet<String> {
        let mut frozen = BTreeSet::new();
        for (id, running) in &self.running {
            if let Some(task) = cluster.tasks.get(id)
                && !matches!(running.fault, Some(Fault::LosesPause | Fault::IgnoresPause))
            {
                let paused = task.views.iter().filter(|view| view.pause.is_some());
                frozen.extend(paused.map(|view| view.volume.clone()));
            }
        }
        frozen
    }

    /// Starts the steps whose tasks have started, and ends the steps whose time has come.
    pub fn advance(&mut self, cluster: &mut Cluster, disks: &mut Disks) {
        self.running.retain(|id, _| cluster.tasks.contains_key(id));
        let tasks = cluster.live_tasks().filter(|task| {
            task.env.contains_key(Step::VARIABLE) && task.status.state() == TaskRunning
        });

        for mut task in Vec::from_iter(tasks.cloned()) {
            let mut end = None;
            if !self.running.contains_key(&task.id) {
                self.start(&mut task, cluster.now_ms, disks);
            } else if task.next_step_ms.is_none() || self.is_released(&task.id) {
                end = self.try_to_end(&mut task, cluster.now_ms, disks);
            }

            let id = task.id.clone();
            cluster.tasks.insert(id.clone(), task);
            if let Some(state) = end {
                self.running.remove(&id);
                cluster.report(&id, state);
            }
        }
    }

    fn fault(&self, step: &Step) -> Option<Fault> {
        self.faults.get(&Work::of(&step.action)?).copied()
    }

    /// Returns whether the fault has ended that let a step hang.
    fn is_released(&self, task: &str) -> bool {
        let Running { step, fault, .. } = &self.running[task];
        *fault == Some(Fault::Hangs) && self.fault(step) != *fault
    }

    fn start(&mut self, task: &mut Task, now_ms: u64, disks: &mut Disks) {
        let step: Step = serde_json::from_str(&task.env[Step::VARIABLE]).unwrap();
        assert_eq!(task.views.len(), step.action.mounts().len(), "{task:?}");
        for view in &task.views {
            assert!(view.is_whole && view.is_writable == step.action.writes_volumes(), "{view:?}");
            if view.is_writable {
                disks.fill(&view.volume, Content::Torn, None);
            }
        }

        task.next_step_ms = Some(now_ms + STEP_MS);
        let at_start = read(task, step.action.mounts(), disks);
        let fault = self.fault(&step);
        self.history.push(step.clone());
        self.running.insert(task.id.clone(), Running { step, fault, started_ms: now_ms, at_start });
    }

    /// Returns the terminal state of a step's task, unless the step hangs.
    fn try_to_end(&mut self, task: &mut Task, now_ms: u64, disks: &mut Disks) -> Option<TaskState> {
        let Running { mut fault, started_ms, .. } = self.running[&task.id];
        if self.is_released(&task.id) {
            fault = None;
        }

        let pause_max = task.views.iter().filter_map(|view| view.pause).min();
        if fault == Some(Fault::Hangs) {
            let end_ms = started_ms + pause_max.or(task.time_limit)?.as_millis() as u64;
            if now_ms < end_ms {
                task.next_step_ms = Some(end_ms);
                return None;
            }
            task.status.set_reason(Reason::MaxCompletionTimeReached);
        }

        let outcome = match fault {
            Some(Fault::Hangs) => None,
            Some(Fault::Fails(kind)) => Some(failed(kind)),
            Some(Fault::Crashes) => {
                _ = self.work(task, disks);
                None
            }
            _ => Some(self.work(task, disks).map_or_else(failed, Outcome::Succeeded)),
        };
        let mut has_succeeded = matches!(outcome, Some(Outcome::Succeeded(_)));
        task.status.data = outcome.map(|outcome| serde_json::to_vec(&outcome).unwrap().into());

        if pause_max.is_some() && fault != Some(Fault::IgnoresPause) {
            let failure = match fault {
                Some(Fault::Hangs) => Some(Failure::TimeOver),
                Some(Fault::LosesPause) => Some(Failure::Interrupted),
                _ => None,
            };
            has_succeeded &= failure.is_none();
            let nanoseconds = (now_ms - started_ms) as i64 * 1_000_000;
            task.status.pause = Some(Box::new(Pause {
                duration: Some(DurationInfo { nanoseconds }),
                failure: failure.map(i32::from),
            }));
        }
        Some(if has_succeeded { TaskFinished } else { TaskFailed })
    }

    fn work(&mut self, task: &Task, disks: &mut Disks) -> Result<Report, ErrorKind> {
        let Running { step, at_start, .. } = &self.running[&task.id];
        let repository = step.repository.clone();
        let find = |pass: &Pass| {
            let readings = self.passes.get(&(repository.clone(), pass.restic_id.clone()));
            readings.cloned().ok_or(ErrorKind::NoSnapshot)
        };
        let mut report = Report::default();

        let listing = self.listing(&repository);
        let chain = Chain::new(&listing);
        assert_eq!(step.writer.is_some(), step.action.writes_repository(), "{step:?}");
        if let (Some(writer), Action::Upload { .. } | Action::Commit { .. }) =
            (&step.writer, &step.action)
        {
            chain.check_successor(writer).map_err(|error| error.kind)?;
        }

        match &step.action {
            Action::Upload { volumes, .. } | Action::Snapshot { volumes, .. } => {
                let mut readings = read(task, volumes, disks);
                for (path, reading) in &mut readings {
                    if reading.content != at_start[path].content {
                        reading.content = Content::Torn;
                    }
                }

                let restic_id = format!("{:x}", self.passes.len());
                self.passes.insert((repository, restic_id.clone()), readings);
                report.pass =
                    Some(Pass { base_id: Some(restic_id.clone()), restic_id, added_bytes: 1 });
            }
            Action::Commit { id, volumes, pass, origin, .. } => {
                let readings = find(pass)?;
                let is_torn = readings.values().any(|reading| reading.content == Content::Torn);
                assert!(!is_torn, "paused-state: {id} is committed");

                let saved = |volume| SavedVolume { volume, bytes: VOLUME_BYTES, files: 1 };
                let snapshot = Snapshot {
                    id: id.clone(),
                    origin: origin.clone(),
                    volumes: volumes.iter().cloned().map(saved).collect(),
                    added_bytes: pass.added_bytes,
                };
                report.bytes = snapshot.bytes();
                report.added_bytes = snapshot.added_bytes;

                let manifest = chain.next(step.writer.as_ref().unwrap(), &snapshot);
                report.number = Some(manifest.number);
                self.committed.retain(|earlier| earlier.snapshot.id != *id);
                self.committed.push(Committed { repository, snapshot, manifest, readings });
            }
            Action::Prefill { upload, .. } => drop(find(upload)?),
            Action::Restore { id, volumes, .. } => {
                let mut all = self.committed.iter();
                let saved = all
                    .find(|saved| saved.repository == repository && saved.snapshot.id == *id)
                    .ok_or(ErrorKind::NoSnapshot)?;

                let is_move = !self.requested.contains(id);
                for path in volumes.iter().map(Volume::path) {
                    let reading = saved.readings.get(&path).ok_or(ErrorKind::NoSnapshot)?;
                    let original = is_move.then_some(reading.volume.as_str());
                    disks.fill(&view_at(task, &path).volume, reading.content, original);
                }
                report.bytes = saved.snapshot.bytes();
            }
            Action::Forget { ids } => self.committed.retain(|own| !ids.contains(&own.snapshot.id)),
            Action::Check | Action::List | Action::Definitions { .. } => {}
        }
        Ok(report)
    }
}

/// Returns whether a task runs a step, or waits for a client.
pub fn is_of_operation(task: &Task) -> bool {
    task.id.starts_with("operation-")
}

fn failed(kind: ErrorKind) -> Outcome {
    Outcome::Failed(kind.because("simulated"))
}

pub fn view_at<'a>(task: &'a Task, path: &str) -> &'a View {
    let view = task.views.iter().find(|view| view.path == path);
    view.unwrap_or_else(|| panic!("{} does not mount {path}", task.id))
}

fn read(task: &Task, volumes: &[Volume], disks: &Disks) -> Readings {
    let mut readings = Readings::new();
    for path in volumes.iter().map(Volume::path) {
        let volume = view_at(task, &path).volume.clone();
        readings.insert(path, Reading { content: disks.content(&volume), volume });
    }
    readings
}
