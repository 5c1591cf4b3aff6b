//! The phases of an import or an export of one volume of a project.
//!
//! The task of a transfer only waits, with the volume mounted. The client runs tar in that task
//! through a session, so the archive never passes through a log.
//!
//! The volume is locked from the request on, but its users stop only once that task runs. They
//! start again however the transfer ends. An export leaves the readers alone, and is refused while
//! a job writes to the volume.
//!
//! An import fills a second volume, which needs disk and quota, and is deleted after a failure.
//! Before the first `apply`, that volume goes to any agent with room, and has no limit.
//!
//! Replaced and persistent volumes cannot be transferred. Neither can the volumes of privileged
//! apps and of apps without an image, whose files belong to users of the machine.

mod request;

use std::collections::BTreeSet;

use mezzo_apps_model::backup::{
    ClientCopy, Direction, Operation, OperationKind, OperationPhase, StepTask,
};
use mezzo_apps_model::{PathId, Seconds, VolumeKey};
use mezzo_apps_volumes::{Selector, Volumes};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::AgentProfile;
use serde::{Deserialize, Serialize};

pub(super) use self::request::plan_transfer;
use super::data::Data;
use super::destination::{Choice, Destination, NewVolume};
use super::selection;
use super::task_spec::{TaskMount, TaskSpec};
use super::task_stop::TaskStop;
use super::wait::OperationWait;
use super::{Parts, View};
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::sets::INITIAL_SIZE_MB;
use crate::{Error, OperationError, VolumeId};

/// The path of the volume in the task.
const PATH: &str = "/volume";

#[derive(Serialize, Deserialize)]
pub(super) struct TransferWork {
    direction: Direction,
    key: VolumeKey,
    fixed_mb: Option<u64>,
    /// The volume that had the name at the start, and its agent.
    current: Option<(VolumeId, AgentProfile)>,
    /// The new volume of an import, until the switch.
    destination: Option<Destination>,
    #[serde(rename = "standstill")]
    task_stop: TaskStop,
    stopped: BTreeSet<PathId>,
    downtime: Option<Seconds>,
}

impl TransferWork {
    pub fn kind(&self) -> OperationKind {
        self.direction.into()
    }

    pub fn selector(&self) -> Selector {
        Selector::of_project(&self.key.project, [self.key.clone()].into())
    }

    pub fn phases(&self) -> &'static [OperationPhase] {
        match self.direction {
            Direction::Import => &[OperationPhase::Reserving, OperationPhase::Copying],
            Direction::Export => &[OperationPhase::Copying],
        }
    }

    /// Locks the volume, in the round of the request.
    pub fn begin(&mut self, role: &str, parts: &mut Parts) -> Result<(), Error> {
        let selector = self.selector();
        self.task_stop.lock(&selector, self.direction.into(), parts.cluster, parts.volumes)?;
        if self.direction == Direction::Export {
            return Ok(());
        }

        let volume_agent = Data::of(&selector, parts.view()).volume_agent().cloned();
        let size_mb = self.fixed_mb.unwrap_or(INITIAL_SIZE_MB);
        let new = NewVolume { key: self.key.clone(), size_mb, fixed_mb: self.fixed_mb };
        let choice = volume_agent.map_or(Choice::Any, Choice::Only);
        self.destination = Some(Destination::new(
            &selector,
            role,
            vec![new],
            choice,
            parts.round,
            &parts.cluster.last_restore,
        ));
        Ok(())
    }

    /// Continues the work of a former leader.
    pub fn resume(&mut self, volumes: &mut Volumes) {
        let selector = self.selector();
        self.task_stop.resume(&selector, self.direction.into(), volumes);
    }

    /// Returns the agent of the volume that the client reads or fills.
    pub fn site(&self) -> Option<&AgentProfile> {
        match self.direction {
            Direction::Import => self.destination.as_ref()?.agent(),
            Direction::Export => self.current.as_ref().map(|(_, agent)| agent),
        }
    }

    pub fn task_spec(&self, cluster: &Cluster, volumes: &Volumes) -> Option<TaskSpec> {
        let id = match self.direction {
            Direction::Import => self.new_volume(volumes)?,
            Direction::Export => {
                cluster.grants(volumes).check_readable(&self.selector()).ok()?;
                self.current.clone()?.0
            }
        };
        let grant = cluster.grants(volumes).for_copy(&self.selector()).ok()?;
        let is_fixed = self.fixed_mb.is_some();
        let mount = TaskMount { id, path: PATH.to_owned(), is_fixed, is_whole: false };
        Some(TaskSpec::with_mounts(&grant, vec![mount], self.direction == Direction::Import))
    }

    fn new_volume(&self, volumes: &Volumes) -> Option<VolumeId> {
        self.destination.as_ref()?.ids(volumes)?.pop()
    }

    /// Does the work of a phase that needs no task. Returns `None` if that work is done.
    pub fn review(
        &mut self,
        phase: OperationPhase,
        has_task: bool,
        parts: &mut Parts,
    ) -> Result<Option<OperationWait>, Error> {
        let selector = self.selector();
        let data = Data::of(&selector, parts.view());
        drop(parts.cluster.grants(parts.volumes).for_copy(&selector)?);
        if data.ids().first() != self.current.as_ref().map(|(id, _)| id) {
            return Err(OperationError::Changed.into());
        }

        if let Some(destination) = &self.destination {
            if phase == OperationPhase::Reserving {
                return Ok(destination.wait(&data, &parts.cluster.rooms, parts.volumes));
            }
            self.new_volume(parts.volumes).ok_or(OperationError::Changed)?;
        } else if let Err(wait) = parts.cluster.grants(parts.volumes).check_readable(&selector) {
            return Ok(Some(OperationWait::Volume(wait)));
        }
        if !has_task {
            return Ok(None);
        }

        let obstacles = selection::obstacles(&selector, self.kind(), parts.view());
        if !obstacles.is_empty() && !self.task_stop.has_begun() {
            self.stopped = obstacles.iter().map(|user| user.id.app.clone()).collect();
            self.task_stop.begin(Vec::new(), parts.round.time());
        }
        Ok(TaskStop::stop_tasks(&selector, self.kind(), parts))
    }

    /// Returns the demand for the new volume; `None` if the phase needs no offers for it.
    pub fn demands(&self, phase: OperationPhase, view: View) -> Option<Vec<scheduler::Demand>> {
        if phase != OperationPhase::Reserving {
            return None;
        }
        let destination = self.destination.as_ref()?;
        Some(Vec::from_iter(destination.statement(&Data::of(&self.selector(), view))))
    }

    pub fn use_offers(&mut self, phase: OperationPhase, offers: &mut [Offer], parts: &mut Parts) {
        let selector = self.selector();
        if phase == OperationPhase::Reserving
            && let Some(destination) = &mut self.destination
        {
            destination.use_offers(&selector, offers, parts);
        }
    }

    /// Ends a phase. After the copy, an imported volume gets its name.
    pub fn complete(&mut self, phase: OperationPhase, parts: &mut Parts) -> Result<(), Error> {
        let selector = self.selector();
        if let Some(destination) = &mut self.destination {
            if phase == OperationPhase::Reserving {
                destination.seal();
                return Ok(());
            }
            // Apps may have been defined meanwhile.
            if self.current.is_none() {
                destination.check_switch(&selector, parts.view())?;
            }
        }

        if let Some(id) = self.new_volume(parts.volumes) {
            let Parts { cluster, volumes, .. } = parts;
            let grant = cluster.grants(volumes).for_switch(&selector)?;
            volumes.finish_filling(grant, &[id], false, cluster.last_restore.open_since());
            self.destination = None;

            // The former data may have caused the failures.
            for app in Data::of(&selector, parts.view()).app_ids() {
                parts.workloads.change(&app, |workload| workload.reset_failures(parts.round));
            }
        }
        self.unlock(parts);
        Ok(())
    }

    /// Lets the users of the volume start again.
    pub fn unlock(&mut self, parts: &mut Parts) {
        let selector = self.selector();
        self.downtime = self.task_stop.end(&selector, parts.round, parts.volumes).or(self.downtime);
    }

    pub fn take_destination(&mut self) -> Option<Destination> {
        self.destination.take()
    }

    /// Describes the work of the client, given the task on the [site](Self::site).
    pub fn client_copy(&self, task: StepTask) -> ClientCopy {
        let paths = vec![PATH.to_owned()];
        match self.direction {
            Direction::Import => {
                ClientCopy { source: None, target: Some(task), paths, fixed_mb: self.fixed_mb }
            }
            Direction::Export => {
                ClientCopy { source: Some(task), target: None, paths, fixed_mb: None }
            }
        }
    }

    /// Adds the figures of this work to the description of its operation.
    pub fn describe(&self, operation: &mut Operation) {
        operation.from = self.current.as_ref().map(|(_, agent)| agent.hostname.clone());
        operation.stopped = self.stopped.iter().cloned().collect();
        operation.downtime = self.downtime;
    }
}
