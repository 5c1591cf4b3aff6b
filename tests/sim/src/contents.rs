//! The data in the volumes of tier 5, and the tasks that write and copy it.
//!
//! A task of an app writes when it starts and when it ends. A step knows only the variables and the
//! views of its task. The checks do not read the scheduler's records:
//!
//! - `data-is-current`: a task starts on the last data of each of its names, unless a user has
//!   asked for other data. An export reads that data too.
//! - `copy-is-whole`: no task has written to a volume while a snapshot or a client has read it.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_container::{ContainerEvent, ContainerSpec};
use mezzo_agent_core::Input;
use mezzo_apps_core::{InstanceId, VolumeId};
use mezzo_backups::{
    Action, ErrorKind, Outcome, Pass, Report, Repository, SavedVolume, Snapshot, Step, Volume,
};
use mezzo_proto::v1::task_status::Pause;
use mezzo_proto::v1::{self, volume};
use mezzo_types::ContainerId;

use crate::host::Behaviour;
use crate::invariants::Failure;
use crate::world::World;

const STEP: Behaviour = Behaviour { run_time_ms: Some(700), exit_code: 0, exits_on_sigterm: true };
const IDLE: Behaviour = Behaviour { run_time_ms: None, ..STEP };

/// The state of a volume, or of its copy in a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Content {
    #[default]
    Empty,
    /// The state after the write with this number. All volumes share one sequence of numbers.
    After(u64),
    /// A mixture of several states.
    Torn,
}

/// The contents of a set, by the volumes' paths in a step.
type Reading = BTreeMap<String, Content>;

/// A task with volumes.
#[derive(Clone)]
struct User {
    task: String,
    /// The persistence id at each path.
    volumes: BTreeMap<String, String>,
    writes: bool,
    pauses: bool,
    is_of_app: bool,
    step: Option<Step>,
}

/// Volumes are given by their persistence ids. No two apps of a run use the same names.
#[derive(Default)]
pub(crate) struct Contents {
    volumes: BTreeMap<String, Content>,
    last_write: u64,
    users: BTreeMap<ContainerId, User>,
    /// The volume on which the last writer of each name has started.
    latest: BTreeMap<String, String>,
    /// The volumes whose data a user has asked for, until a writer starts on them.
    wanted: BTreeSet<String>,
    /// The volumes that a user has seen and given up, until a writer starts on other data.
    given_up: BTreeSet<String>,
    passes: Vec<Reading>,
    snapshots: Vec<(Repository, Snapshot, Reading)>,
}

/// Returns the name in a persistence id.
fn name_of(volume: &str) -> &str {
    volume.split_once('#').map_or(volume, |(_, name)| name)
}

impl Contents {
    /// Notes the volumes of a new container. Returns its behaviour if it belongs to an operation.
    pub(crate) fn prepare(&mut self, spec: &ContainerSpec) -> Option<Behaviour> {
        let task = spec.task()?;
        let is_of_app = InstanceId::parse(&task.task_id.value).is_some();
        let variables = task.command.iter().flat_map(|command| &command.environment);
        let mut variables = variables.flat_map(|environment| &environment.variables);
        let step = variables.find(|variable| variable.name == Step::VARIABLE);

        let mut user = User {
            task: task.task_id.value.clone(),
            volumes: BTreeMap::new(),
            writes: false,
            pauses: false,
            is_of_app,
            step: step.and_then(|variable| serde_json::from_str(variable.value()).ok()),
        };
        for mount in task.container.iter().flat_map(|container| &container.volumes) {
            if let Some(view) = mount.source.as_ref().and_then(|source| source.view.as_ref()) {
                user.volumes.insert(mount.container_path.clone(), view.persistence_id.clone());
                user.writes |= mount.mode() == volume::Mode::Rw;
                user.pauses |= view.pause.is_some();
            }
        }
        for id in spec.resources.iter().filter_map(|resource| resource.persistence_id()) {
            user.volumes.insert(name_of(id).to_owned(), id.to_owned());
            user.writes = true;
        }

        let behaviour = if user.step.is_some() { STEP } else { IDLE };
        self.users.insert(spec.container_id.clone(), user);
        (!is_of_app).then_some(behaviour)
    }

    /// Lets tasks start on a volume that a user has chosen, and on the rest of its reservation.
    pub(crate) fn choose(&mut self, chosen: &VolumeId, all: impl Iterator<Item = String>) {
        let label = |id: &str| id.split_once('#').map(|(label, _)| label.to_owned());
        self.wanted.extend(all.filter(|id| label(id) == label(chosen.as_str())));
    }

    /// Lets the name of a volume start empty, or on a volume that only a late agent shows.
    pub(crate) fn give_up(&mut self, volume: &str) {
        self.given_up.insert(volume.to_owned());
    }

    /// Lets a name return to any data, because no scheduler can know of its last volume.
    pub(crate) fn forget(&mut self, is_lost: impl Fn(&str) -> bool) {
        self.latest.retain(|_, volume| !is_lost(volume));
    }

    /// Returns whether a volume has the last data of its name.
    pub(crate) fn is_latest(&self, volume: &str) -> bool {
        let latest = self.latest.get(name_of(volume));
        latest.is_none_or(|latest| self.is_copy(latest, volume))
    }

    /// Returns the snapshots that users can restore, oldest first.
    pub(crate) fn snapshots(&self) -> Vec<(Repository, Snapshot)> {
        self.snapshots
            .iter()
            .map(|(place, snapshot, _)| (place.clone(), snapshot.clone()))
            .collect()
    }

    fn is_copy(&self, first: &str, second: &str) -> bool {
        name_of(first) == name_of(second) && self.content(first) == self.content(second)
    }

    fn content(&self, volume: &str) -> Content {
        self.volumes.get(volume).copied().unwrap_or_default()
    }

    fn write(&mut self, volume: &str) {
        self.last_write += 1;
        self.volumes.insert(volume.to_owned(), Content::After(self.last_write));
    }

    fn starts_anew(&self, volume: &str) -> bool {
        let is_empty = self.content(volume) == Content::Empty;
        self.given_up.iter().any(|old| name_of(old) == name_of(volume))
            && (is_empty || !self.given_up.iter().any(|old| self.is_copy(old, volume)))
    }

    fn check_current(&self, task: &str, volume: &str) -> Result<(), Failure> {
        if self.is_latest(volume)
            || self.wanted.iter().any(|wanted| self.is_copy(wanted, volume))
            || self.starts_anew(volume)
        {
            return Ok(());
        }

        let latest = &self.latest[name_of(volume)];
        let detail = format!("{task} gets {volume}, which lacks the last data of {latest}");
        Err(Failure::new("data-is-current", detail))
    }

    fn start(&mut self, container: &ContainerId) -> Result<(), Failure> {
        let Some(user) = self.users.get(container).filter(|user| user.is_of_app).cloned() else {
            return Ok(());
        };

        for volume in user.volumes.values() {
            self.check_current(&user.task, volume)?;
            if user.writes {
                if self.starts_anew(volume) {
                    self.given_up.retain(|old| name_of(old) != name_of(volume));
                }
                let others = self.wanted.iter().filter(|wanted| !self.is_copy(wanted, volume));
                self.wanted = others.cloned().collect();
                self.latest.insert(name_of(volume).to_owned(), volume.clone());
                self.write(volume);
            }
        }
        Ok(())
    }

    /// Reads the volumes of a step, while tasks write to those in `busy`.
    fn read(&self, user: &User, busy: &BTreeSet<String>) -> Reading {
        let contents = user.volumes.iter().map(|(path, volume)| {
            let is_torn = busy.contains(volume) && !user.pauses;
            (path.clone(), if is_torn { Content::Torn } else { self.content(volume) })
        });
        contents.collect()
    }

    fn run_step(
        &mut self,
        user: &User,
        step: &Step,
        busy: &BTreeSet<String>,
    ) -> Result<Outcome, Failure> {
        let mut report = Report::default();
        match &step.action {
            Action::Upload { .. } | Action::Snapshot { .. } => {
                let restic_id = self.passes.len().to_string();
                self.passes.push(self.read(user, busy));
                report.pass = Some(Pass { restic_id, ..Pass::default() });
            }
            Action::Commit { id, volumes, pass, origin, .. } => {
                let number = pass.restic_id.parse::<usize>().expect("a pass should have a number");
                let reading = self.passes[number].clone();
                if reading.values().any(|content| *content == Content::Torn) {
                    return Err(Failure::new("copy-is-whole", format!("{id} is committed")));
                }

                let saved =
                    |volume: &Volume| SavedVolume { volume: volume.clone(), bytes: 1, files: 1 };
                let volumes = volumes.iter().map(saved).collect();
                let snapshot =
                    Snapshot { id: id.clone(), origin: origin.clone(), volumes, added_bytes: 1 };
                self.snapshots.push((step.repository.clone(), snapshot, reading));
            }
            Action::Restore { id, prefill, .. } => {
                let found = self.snapshots.iter().find(|(_, snapshot, _)| snapshot.id == *id);
                let Some((_, _, reading)) = found else {
                    return Ok(Outcome::Failed(ErrorKind::NoSnapshot.because("simulated")));
                };

                for (path, volume) in &user.volumes {
                    self.volumes.insert(volume.clone(), reading[path]);
                    // Only a move fills its volumes in advance.
                    if prefill.is_none() {
                        self.wanted.insert(volume.clone());
                    }
                }
            }
            _ => {}
        }
        Ok(Outcome::Succeeded(report))
    }

    /// Does the work of a client, which reads in the task `source` and writes in `target`.
    fn copy(
        &mut self,
        source: Option<&User>,
        target: Option<&User>,
        busy: &BTreeSet<String>,
    ) -> Result<(), Failure> {
        let reading = source.map(|user| self.read(user, busy));
        if let Some(user) = source
            && reading.iter().flatten().any(|(_, content)| *content == Content::Torn)
        {
            return Err(Failure::new("copy-is-whole", format!("a client reads in {}", user.task)));
        }

        match (source, target, reading) {
            (_, Some(target), Some(reading)) => {
                for (path, volume) in &target.volumes {
                    self.volumes.insert(volume.clone(), reading[path]);
                }
            }
            (_, Some(target), None) => {
                for volume in target.volumes.values() {
                    self.write(volume);
                    self.wanted.insert(volume.clone());
                }
            }
            (Some(source), None, _) => {
                for volume in source.volumes.values() {
                    self.check_current(&source.task, volume)?;
                }
            }
            (None, None, _) => {}
        }
        Ok(())
    }
}

impl World {
    /// Lets a command that has started read and write its volumes.
    pub(crate) fn use_contents(&mut self, container: &ContainerId) {
        if let Some(Err(failure)) = self.contents.as_mut().map(|own| own.start(container)) {
            self.monitor.fail(failure.name, failure.detail);
        }
    }

    /// Lets a command that has ended flush its data, or report the result of its step.
    pub(crate) fn leave_contents(&mut self, agent: usize, container: &ContainerId, success: bool) {
        let busy = self.written_volumes();
        let Some(contents) = &mut self.contents else { return };
        let Some(user) = contents.users.remove(container) else { return };
        if user.is_of_app && user.writes {
            for volume in user.volumes.values() {
                contents.write(volume);
            }
        }

        let (Some(step), true) = (&user.step, success) else { return };
        let outcome = match contents.run_step(&user, step, &busy) {
            Ok(outcome) => outcome,
            Err(failure) => return self.monitor.fail(failure.name, failure.detail),
        };
        if user.pauses {
            let result = Pause { duration: Some(v1::DurationInfo::default()), failure: None };
            let event = ContainerEvent::PauseEnded { container: container.clone(), result };
            self.agent_input(agent, Input::Container(event));
        }

        let data = serde_json::to_vec(&outcome).expect("an outcome should have a JSON form");
        let event = ContainerEvent::Reported { container: container.clone(), data };
        self.agent_input(agent, Input::Container(event));
    }

    /// Copies as a client does. Returns false unless all the given tasks run.
    pub(crate) fn copy_contents(&mut self, source: Option<&str>, target: Option<&str>) -> bool {
        let busy = self.written_volumes();
        let running = self.running_users();
        let [reader, writer] =
            [source, target].map(|task| running.iter().find(|user| Some(&*user.task) == task));
        if (reader.is_some(), writer.is_some()) != (source.is_some(), target.is_some()) {
            return false;
        }

        if let Some(Err(failure)) =
            self.contents.as_mut().map(|own| own.copy(reader, writer, &busy))
        {
            self.monitor.fail(failure.name, failure.detail);
        }
        true
    }

    /// Lets a task continue after a restore of the masters, although a user had left its volumes.
    /// Its kill was lost, so the scheduler sees only that it runs.
    pub(crate) fn excuse_running_writers(&mut self) {
        let written = self.written_volumes();
        let Some(contents) = &mut self.contents else { return };
        let outdated = Vec::from_iter(written.into_iter().filter(|id| !contents.is_latest(id)));
        contents.wanted.extend(outdated);
    }

    fn running_users(&self) -> Vec<User> {
        let Some(contents) = &self.contents else { return Vec::new() };
        let containers = self.agents.iter().flat_map(|agent| &agent.host.containers);
        let running = containers.filter(|(_, container)| container.is_running());
        running.filter_map(|(id, _)| contents.users.get(id).cloned()).collect()
    }

    fn written_volumes(&self) -> BTreeSet<String> {
        let writers = self.running_users().into_iter().filter(|user| user.is_of_app && user.writes);
        writers.flat_map(|user| user.volumes.into_values()).collect()
    }
}
