//! The phases of a backup, a restore or a move.
//!
//! A task of an app can write either to the old volumes or to the new volumes, never to both: the
//! switch needs a set without tasks, and is stored in one batch with the end of their stop.
//!
//! A move reserves the new volumes with the set's CPUs and memory, fills them while the apps run,
//! stops the set, and transfers the last changes through a snapshot. The agents need no connection
//! to each other. Mezzo never returns to the old volumes by itself after the switch, because the
//! new volumes may have writes.
//!
//! A pause ends early if its time is over, if a frozen task must stop, or if the agent dies. That
//! snapshot is never committed.

use std::sync::Arc;

use mezzo_apps_model::backup::{
    Backup, ClientCopy, DataSet, FailedBackup, Operation, OperationKind, OperationPhase,
    RoleStorage, StepTask,
};
use mezzo_apps_model::{BackupMode, Seconds, Timestamp};
use mezzo_apps_volumes::{Selector, Volumes};
use mezzo_backups::{
    Action, Keep, Kind, Origin, Pass, Repository, SHRINK_FACTOR_MAX, SnapshotId, Volume,
};
use mezzo_instances::deliberate_bug::{Bug, is_on};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::AgentProfile;
use mezzo_types::AgentId;
use serde::{Deserialize, Serialize};

use super::chains::Chains;
use super::data::Data;
use super::destination::{Choice, Destination, NewVolume, check_count};
use super::restoration::Restoration;
use super::saved_definitions::SavedDefinitions;
use super::selection;
use super::step_run::StepResult;
use super::stop_checks::{StopCheckOutcome, StopChecks};
use super::storages::Storages;
use super::task_spec::TaskSpec;
use super::task_stop::TaskStop;
use super::wait::OperationWait;
use super::{Parts, View};
use crate::last_restore::LastRestore;
use crate::offer::Offer;
use crate::rooms::Rooms;
use crate::{Error, OperationError, StopAnswer, StopCheck, VolumeId};

/// Size of a set below which a loss causes no warning, because a few files decide that size.
const LOSS_BYTES_MIN: u64 = 1 << 20;

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Purpose {
    Backup(BackupSettings),
    Restore(Restoration),
    /// Has the name or id of the new agent, if a user has chosen that agent.
    Move(Option<String>),
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct BackupSettings {
    pub kind: Kind,
    pub mode: BackupMode,
    pub max_pause: Seconds,
    pub keep: Keep,
    /// The sets of one request, or of one scheduled time, share the number of their backup.
    #[serde(default)]
    pub requested_at: Timestamp,
    #[serde(default)]
    pub takes_over: bool,
    /// Number of backups that together read all stored data.
    #[serde(default)]
    pub sample_count: u32,
}

/// The volumes that a backup or a move reads.
#[derive(Serialize, Deserialize)]
struct SourceVolumes {
    agent: AgentProfile,
    ids: Vec<VolumeId>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SetWork {
    purpose: Purpose,
    selector: Selector,
    /// `None` for a move that leaves the copying to its client.
    storage: Option<RoleStorage>,
    /// In the order of the ids of the source and of the destination.
    volumes: Vec<Volume>,
    source: Option<SourceVolumes>,
    /// `None` again after the switch.
    destination: Option<Destination>,
    #[serde(rename = "standstill")]
    task_stop: TaskStop,
    upload: Pass,
    snapshot: Pass,
    /// The start of the last pass.
    snapshot_time: Option<Timestamp>,
    from: Option<String>,
    to: Option<String>,
    backup: Option<Backup>,
    downtime: Option<Seconds>,
    /// The reason why a backup pauses the apps, although its mode is to stop them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pause_reason: Option<String>,
    /// True from a sign of the client until the next review.
    #[serde(skip)]
    has_client: bool,
    #[serde(skip)]
    checks: StopChecks,
}

impl SetWork {
    pub fn new(purpose: Purpose, selector: Selector, storage: Option<RoleStorage>) -> SetWork {
        SetWork {
            purpose,
            selector,
            storage,
            volumes: Vec::new(),
            source: None,
            destination: None,
            task_stop: TaskStop::default(),
            upload: Pass::default(),
            snapshot: Pass::default(),
            snapshot_time: None,
            from: None,
            to: None,
            backup: None,
            downtime: None,
            pause_reason: None,
            has_client: false,
            checks: StopChecks::default(),
        }
    }

    pub fn purpose(&self) -> &Purpose {
        &self.purpose
    }

    pub fn selector(&self) -> &Selector {
        &self.selector
    }

    pub fn storage(&self) -> Option<&RoleStorage> {
        self.storage.as_ref()
    }

    pub fn kind(&self) -> OperationKind {
        match self.purpose {
            Purpose::Backup(_) => OperationKind::Backup,
            Purpose::Restore(_) => OperationKind::Restore,
            Purpose::Move(_) => OperationKind::Move,
        }
    }

    pub fn is_scheduled(&self) -> bool {
        self.settings().is_some_and(|settings| settings.kind == Kind::Scheduled)
    }

    fn settings(&self) -> Option<&BackupSettings> {
        match &self.purpose {
            Purpose::Backup(settings) => Some(settings),
            Purpose::Restore(_) | Purpose::Move(_) => None,
        }
    }

    /// Returns the phases that follow [`begin`](Self::begin).
    pub fn phases(&self) -> &'static [OperationPhase] {
        use OperationPhase::{
            Committing, Copying, Prefilling, Reserving, Restoring, Snapshotting, Starting,
            Stopping, Uploading,
        };

        match &self.purpose {
            Purpose::Backup(settings) if settings.mode == BackupMode::Pause => {
                &[Uploading, Snapshotting, Committing]
            }
            Purpose::Backup(_) => &[Uploading, Stopping, Snapshotting, Committing, Starting],
            Purpose::Restore(_) => &[Reserving, Restoring, Stopping, Starting],
            Purpose::Move(_) if self.storage.is_none() => &[Reserving, Stopping, Copying, Starting],
            Purpose::Move(_) => &[
                Reserving,
                Uploading,
                Prefilling,
                Stopping,
                Snapshotting,
                Committing,
                Restoring,
                Starting,
            ],
        }
    }

    /// Keeps the apps that arrive during a restore, or before its turn, from starting on empty
    /// volumes.
    pub fn lock_missing_volumes(&mut self, parts: &mut Parts) {
        if self.kind() == OperationKind::Restore
            && Data::of(&self.selector, parts.view()).volumes.is_empty()
        {
            // A refusal also fails the restore when it begins.
            _ = self.task_stop.lock(
                &self.selector,
                OperationKind::Restore,
                parts.cluster,
                parts.volumes,
            );
        }
    }

    /// Takes the volumes and the storage that the set has now, and updates its description.
    pub fn begin(
        &mut self,
        set: &mut DataSet,
        storages: &Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        let data = Data::of(&self.selector, parts.view());
        self.from = data.volume_agent().map(|volume_agent| volume_agent.hostname.clone());
        // Without its storage, a move would stop the set for a client that does not exist.
        if self.storage.is_some() {
            self.storage = Some(storages.require(&set.role)?.clone());
        }

        let Purpose::Restore(restoration) = &self.purpose else {
            return self.begin_reading(data, set, parts);
        };
        let (volumes, choice) = restoration.prepare(&self.selector, &set.role, parts.view())?;
        let saved = restoration.snapshot.volumes.iter().map(|saved| saved.volume.clone());
        self.volumes = saved
            .zip(&volumes)
            .map(|(volume, new)| Volume { fixed_mb: new.fixed_mb, ..volume })
            .collect();
        self.destination = Some(Destination::new(
            &self.selector,
            &set.role,
            volumes,
            choice,
            parts.round,
            &parts.cluster.last_restore,
        ));
        Ok(())
    }

    fn begin_reading(
        &mut self,
        queued: Data,
        set: &mut DataSet,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        // The set may have grown while the operation was queued.
        self.selector.keys.extend(queued.neighbours.iter().map(|volume| volume.key().clone()));
        let data = Data::of(&self.selector, parts.view());
        data.check_source(&self.selector, parts.view())?;

        // The request was authorized for one role.
        if data.volumes.iter().any(|volume| volume.role() != set.role) {
            return Err(OperationError::Changed.into());
        }

        let volume_agent = data.volume_agent().ok_or(OperationError::Changed)?;
        *set = data.describe(&self.selector);
        self.volumes = data.volumes.iter().map(|volume| volume.for_snapshot()).collect();
        self.source = Some(SourceVolumes { agent: volume_agent.clone(), ids: data.ids() });

        if let Purpose::Move(to) = &self.purpose {
            let choice = choice_for_move(to.as_deref(), &data, &self.selector, parts.volumes)?;
            let volumes = data.volumes.iter().map(|old| NewVolume {
                key: old.key().clone(),
                size_mb: old.size_mb(),
                fixed_mb: old.fixed_mb(),
            });
            self.destination = Some(Destination::new(
                &self.selector,
                &set.role,
                volumes.collect(),
                choice,
                parts.round,
                &parts.cluster.last_restore,
            ));
        }
        Ok(())
    }

    /// Continues the work of a former leader.
    pub fn resume(&mut self, volumes: &mut Volumes) {
        let kind = self.kind();
        self.task_stop.resume(&self.selector, kind, volumes);
    }

    /// Returns the agent of each task that a phase needs.
    pub fn sites(&self, phase: OperationPhase) -> Vec<AgentProfile> {
        let [source, target] = self.agents();
        let sites = match phase {
            OperationPhase::Uploading
            | OperationPhase::Snapshotting
            | OperationPhase::Committing => [source, None],
            OperationPhase::Prefilling | OperationPhase::Restoring => [target, None],
            OperationPhase::Copying => [source, target],
            _ => [None, None],
        };
        sites.into_iter().flatten().cloned().collect()
    }

    /// Returns the agents of the source and of the destination.
    fn agents(&self) -> [Option<&AgentProfile>; 2] {
        let source = self.source.as_ref().map(|source| &source.agent);
        [source, self.destination.as_ref().and_then(Destination::agent)]
    }

    /// Describes the task for one of the phase's [sites](Self::sites).
    pub fn task_spec(
        &self,
        id: &SnapshotId,
        set: &DataSet,
        (phase, site): (OperationPhase, usize),
        chains: &Chains,
        view: View,
    ) -> Option<TaskSpec> {
        let grant = view.cluster.grants(view.volumes).for_copy(&self.selector).ok()?;
        let is_target =
            site > 0 || matches!(phase, OperationPhase::Prefilling | OperationPhase::Restoring);
        let ids = if is_target {
            self.destination.as_ref()?.ids(view.volumes)?
        } else {
            self.source.as_ref()?.ids.clone()
        };
        let Some(storage) = &self.storage else {
            return Some(TaskSpec::idle(&grant, &self.volumes, ids, is_target));
        };

        let repository = match &self.purpose {
            Purpose::Restore(restoration) => restoration.repository.clone(),
            _ => Repository::of(set.owner.as_str()),
        };
        let action = self.action(id, set, phase, &view.cluster.last_restore)?;
        let idle = TaskSpec::idle(&grant, action.mounts(), ids, action.writes_volumes());
        let writer = || chains.writer(set, self.settings(), view);
        let mut spec = idle.with_step(storage, repository, action, writer);
        spec.stops_tasks = self.task_stop.is_in_effect();

        if let (OperationPhase::Snapshotting, Purpose::Backup(settings)) = (phase, &self.purpose)
            && (settings.mode == BackupMode::Pause || self.pause_reason.is_some())
        {
            spec.pause = Some(settings.max_pause.0);
        }
        if phase == OperationPhase::Committing {
            spec.definitions = SavedDefinitions::of(set, view).to_json();
        }
        Some(spec)
    }

    fn action(
        &self,
        id: &SnapshotId,
        set: &DataSet,
        phase: OperationPhase,
        last_restore: &LastRestore,
    ) -> Option<Action> {
        let id = id.clone();
        let volumes = self.volumes.clone();
        let upload = self.upload.clone();

        Some(match (phase, &self.purpose) {
            (OperationPhase::Uploading, _) => Action::Upload { id, volumes },
            (OperationPhase::Prefilling, _) => Action::Prefill { volumes, upload },
            (OperationPhase::Snapshotting, _) => Action::Snapshot { id, volumes, upload },
            (OperationPhase::Restoring, Purpose::Restore(restoration)) => {
                Action::Restore { id: restoration.snapshot.id.clone(), volumes, prefill: None }
            }
            (OperationPhase::Restoring, _) => {
                Action::Restore { id, volumes, prefill: Some(upload) }
            }
            (OperationPhase::Committing, purpose) => {
                let (kind, keep) = match purpose {
                    Purpose::Backup(settings) => (settings.kind, Some(settings.keep)),
                    _ => (Kind::Move, None),
                };
                let origin = Origin {
                    time_ms: self.snapshot_time?.unix_ms().unsigned_abs(),
                    kind,
                    role: set.role.clone(),
                    apps: set.apps.iter().map(ToString::to_string).collect(),
                };

                // A restore of the masters may have taken back a longer retention.
                let restored_at = last_restore.time();
                let keep_since_ms = restored_at.map_or(0, |time| time.unix_ms().unsigned_abs());
                let pass = self.snapshot.clone();
                Action::Commit { id, volumes, pass, origin, keep, keep_since_ms }
            }
            _ => return None,
        })
    }

    /// Does the work of a phase that needs no task. Returns `None` if that work is done.
    pub fn review(
        &mut self,
        phase: OperationPhase,
        parts: &mut Parts,
    ) -> Result<Option<OperationWait>, Error> {
        if phase == OperationPhase::Starting {
            return Ok(self.task_stop.wait_for_start(parts.view()));
        }

        let data = Data::of(&self.selector, parts.view());
        self.verify(phase, &data, parts.view())?;
        if let (Some(destination), Some(_)) = (&mut self.destination, &self.source) {
            destination.follow(&data);
        }

        match phase {
            OperationPhase::Reserving => {
                Ok(self.wait_for_destination(&data, &parts.cluster.rooms, parts.volumes))
            }
            OperationPhase::Stopping if is_on(Bug::SwitchesWithoutStop) => Ok(None),
            OperationPhase::Stopping => self.stop(&data, parts),
            OperationPhase::Snapshotting => {
                self.snapshot_time.get_or_insert(parts.round.time());
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Checks that no other request has taken the operation's volumes.
    fn verify(&self, phase: OperationPhase, data: &Data, view: View) -> Result<(), Error> {
        drop(view.cluster.grants(view.volumes).for_copy(&self.selector)?);

        let has_source = self.source.as_ref().is_none_or(|source| source.ids == data.ids());
        let has_destination = phase == OperationPhase::Reserving
            || self.destination.as_ref().is_none_or(|new| new.ids(view.volumes).is_some());
        let has_intruder = phase != OperationPhase::Stopping
            && self.task_stop.is_in_effect()
            && !selection::tasks(&self.selector, view).is_empty();

        if has_source && has_destination && !has_intruder {
            return Ok(());
        }
        Err(OperationError::Changed.into())
    }

    fn wait_for_destination(
        &self,
        data: &Data,
        rooms: &Rooms,
        volumes: &Volumes,
    ) -> Option<OperationWait> {
        self.destination.as_ref()?.wait(data, rooms, volumes)
    }

    /// Notes that the client is ready to copy the data now.
    pub fn note_client(&mut self) {
        self.has_client = true;
    }

    pub fn stop_checked(&mut self, check: &StopCheck, answer: &StopAnswer) {
        if self.next_volume_agent().is_some_and(|agent| agent.id == check.agent) {
            self.checks.answer(&check.app.id, answer);
        }
    }

    /// Returns the agent on which the apps start again.
    fn next_volume_agent(&self) -> Option<&AgentProfile> {
        let [source, target] = self.agents();
        target.or(source)
    }

    /// Stops the set, unless that would be in vain, or the apps could not start again.
    fn stop(&mut self, data: &Data, parts: &mut Parts) -> Result<Option<OperationWait>, Error> {
        // Any other wait makes the client's sign and the agent's answers stale.
        let has_client = std::mem::take(&mut self.has_client);
        let mut checks = std::mem::take(&mut self.checks);
        let view = parts.view();
        let tasks = selection::tasks(&self.selector, view);
        if let Some(silent) = tasks.iter().find(|user| user.is_suspect() || user.is_out_of_touch())
        {
            return Ok(Some(OperationWait::Silent(silent.agent.name().to_owned())));
        }

        if !self.task_stop.has_begun() {
            let obstacle = self
                .agents()
                .iter()
                .find_map(|agent| OperationWait::for_agent((*agent)?, &view.cluster.engine));
            if let Some(wait) = obstacle
                .or_else(|| self.wait_for_destination(data, &view.cluster.rooms, view.volumes))
            {
                return Ok(Some(wait));
            }
            data.check_access(&self.selector, view)?;
            match &self.destination {
                Some(destination) => destination.check_switch(&self.selector, view)?,
                // Only a switch lets an app forget its failures.
                None => view.workloads.check_restartable(tasks.iter().copied())?,
            }

            // A restore discards the data that an interrupted job leaves.
            if self.kind() != OperationKind::Restore
                && let Some(job) = tasks.iter().find(|user| user.app.mezzo.job.is_some())
            {
                return Ok(Some(OperationWait::Job(job.id.app.clone())));
            }
            if self.storage.is_none() && !has_client {
                return Ok(Some(OperationWait::ClientArrival));
            }

            // Only a restore should repair an instance that was down before.
            let awaited = if self.kind() == OperationKind::Restore {
                data.members.iter().map(|(app, index)| (app.id.clone(), *index)).collect()
            } else {
                let ready = tasks.iter().filter(|user| user.is_ready());
                ready.map(|user| (user.id.app.clone(), user.index)).collect()
            };

            let services = tasks.iter().filter(|user| user.app.mezzo.job.is_none());
            let apps = Vec::from_iter(services.map(|user| Arc::clone(&user.app)));
            let volume_agent = self.next_volume_agent().ok_or(OperationError::Changed)?;
            match checks.review(
                &apps,
                volume_agent,
                self.kind(),
                self.is_scheduled(),
                parts.round,
            )? {
                StopCheckOutcome::Allowed => {}
                StopCheckOutcome::Unanswered => {
                    let wait = OperationWait::Consent(volume_agent.name().to_owned());
                    self.has_client = has_client;
                    self.checks = checks;
                    return Ok(Some(wait));
                }
                StopCheckOutcome::LosesFiles(loss) => {
                    self.pause_reason =
                        Some(format!("the apps were paused instead of stopped, because {loss}"));
                    return Ok(None);
                }
            }

            let kind = self.kind();
            self.task_stop.lock(&self.selector, kind, parts.cluster, parts.volumes)?;
            self.task_stop.begin(awaited, parts.round.time());
        }

        Ok(TaskStop::stop_tasks(&self.selector, self.kind(), parts))
    }

    /// Returns the demands for the new volumes; `None` if the phase needs no offers for them.
    pub fn demands(&self, phase: OperationPhase, view: View) -> Option<Vec<scheduler::Demand>> {
        let destination = self.destination.as_ref()?;
        if !self.is_reserving(phase) {
            return None;
        }
        Some(Vec::from_iter(destination.statement(&Data::of(&self.selector, view))))
    }

    fn is_reserving(&self, phase: OperationPhase) -> bool {
        phase == OperationPhase::Reserving
            || (phase == OperationPhase::Stopping && !self.task_stop.has_begun())
    }

    pub fn use_offers(&mut self, phase: OperationPhase, offers: &mut [Offer], parts: &mut Parts) {
        if self.is_reserving(phase)
            && let Some(destination) = &mut self.destination
        {
            destination.use_offers(&self.selector, offers, parts);
        }
    }

    /// Takes the result of a phase that has ended.
    pub fn complete(
        &mut self,
        id: &SnapshotId,
        set: &DataSet,
        phase: OperationPhase,
        result: StepResult,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        let StepResult { report, pause } = result;
        match phase {
            OperationPhase::Reserving => {
                if let Some(destination) = &mut self.destination {
                    destination.seal();
                    self.to = destination.agent().map(|agent| agent.hostname.clone());
                }
            }
            OperationPhase::Uploading => self.upload = report.pass.unwrap_or_default(),
            OperationPhase::Snapshotting => {
                self.snapshot = report.pass.unwrap_or_default();
                if self.kind() == OperationKind::Backup || is_on(Bug::RestartsBeforeSwitch) {
                    self.downtime =
                        self.task_stop.end(&self.selector, parts.round, parts.volumes).or(pause);
                }
            }
            OperationPhase::Committing => {
                if self.has_current_storage(storages) {
                    storages.chains.note_commit(set, (id, report.number), self.settings(), parts);
                }
                let backup = Backup {
                    id: id.clone(),
                    time: self.snapshot_time.unwrap_or_default(),
                    bytes: report.bytes,
                    added_bytes: report.added_bytes,
                    warning: report.warning,
                };
                let omission = SavedDefinitions::of(set, parts.view()).warning();
                self.record_backup(backup, omission, storages, parts.volumes);
            }
            _ => {}
        }

        if self.phases().ends_with(&[phase, OperationPhase::Starting]) {
            self.switch(set, storages, parts)?;
        }
        Ok(())
    }

    /// Returns whether the role still has the storage with which this work has begun. Only the
    /// snapshots in that storage count as backups.
    fn has_current_storage(&self, storages: &Storages) -> bool {
        self.storage.as_ref().is_some_and(|own| {
            storages.get(&own.role).is_some_and(|current| current.has_place_of(own))
        })
    }

    fn record_backup(
        &mut self,
        mut backup: Backup,
        omission: Option<String>,
        storages: &Storages,
        volumes: &mut Volumes,
    ) {
        if !self.has_current_storage(storages) {
            let warning = "the snapshot is in the role's former storage; back up again";
            self.backup = Some(Backup { warning: Some(warning.to_owned()), ..backup });
            return;
        }

        let ids = self.source.as_ref().map_or(&[][..], |source| &source.ids[..]);
        let earlier = ids.iter().filter_map(|id| volumes.get(id)?.history().last_backup.clone());
        let loss = earlier.max_by_key(|old| old.bytes).and_then(|old| loss_warning(&old, &backup));

        let warnings = [loss, backup.warning, omission, self.pause_reason.clone()];
        let warnings = Vec::from_iter(warnings.into_iter().flatten());
        backup.warning = (!warnings.is_empty()).then(|| warnings.join("; "));

        for id in ids {
            volumes.edit_history(id, |history| {
                history.last_backup = Some(backup.clone());
                history.last_failure = None;
            });
        }
        self.backup = Some(backup);
    }

    /// Gives the apps the new volumes, if there are any. No way leads back from here.
    fn switch(
        &mut self,
        set: &DataSet,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        let Some(destination) = &self.destination else { return Ok(()) };
        destination.check_switch(&self.selector, parts.view())?;
        let ids = destination.ids(parts.volumes).ok_or(OperationError::Changed)?;

        let grant = parts.cluster.grants(parts.volumes).for_switch(&self.selector)?;
        let old = selection::holder(&self.selector, parts.view()).map(|old| old.id.clone());

        if let Purpose::Restore(restoration) = &self.purpose {
            self.backup = Some(restoration.backup());
            // The snapshots of another project are no backups of this project.
            let is_own = restoration.repository == Repository::of(self.selector.owner.as_str())
                && self.has_current_storage(storages);
            if is_own {
                let id = &restoration.snapshot.id;
                storages.chains.pin((&set.role, &set.owner), id, &set.volumes, parts);
            }

            let Parts { cluster, volumes, .. } = parts;
            for id in &ids {
                volumes
                    .edit_history(id, |new| new.last_backup = is_own.then(|| restoration.backup()));
            }
            volumes.finish_filling(grant, &ids, true, cluster.last_restore.open_since());
        } else {
            let sources = self.source.as_ref().map_or(&[][..], |source| &source.ids[..]);
            parts.volumes.finish_move(grant, sources, &ids);
        }

        if let Some(destination) = self.destination.take() {
            destination.replace_instance(old, parts);
        }
        self.downtime = self.task_stop.end(&self.selector, parts.round, parts.volumes);

        // The former data or machine may have caused the failures.
        for app in Data::of(&self.selector, parts.view()).app_ids() {
            parts.workloads.change(&app, |workload| workload.reset_failures(parts.round));
        }
        Ok(())
    }

    pub fn take_destination(&mut self) -> Option<Destination> {
        self.destination.take()
    }

    /// Gives the work up before the switch. Returns true if stopped apps must start again.
    pub fn abort(&mut self, phase: OperationPhase, error: &Error, parts: &mut Parts) -> bool {
        self.unlock(parts);

        // A user who cancels a further backup has lost no backup.
        let is_cancelled = matches!(error, Error::Operation(OperationError::Cancelled));
        if let Purpose::Backup(settings) = &self.purpose
            && (settings.kind == Kind::Scheduled || !is_cancelled)
        {
            let failure = FailedBackup { time: parts.round.time(), reason: error.to_string() };
            let is_unnoticed = phase == OperationPhase::Uploading
                || (phase == OperationPhase::Stopping && !self.task_stop.has_begun());
            for id in Data::of(&self.selector, parts.view()).ids() {
                parts.volumes.edit_history(&id, |history| {
                    history.last_failure = Some(failure.clone());
                    history.may_retry = is_unnoticed && !is_cancelled;
                });
            }
        }
        self.task_stop.has_begun()
    }

    /// Returns the agent with this id if the remaining phases need that agent. Once the snapshot
    /// of a move is complete, the move can do without its source.
    pub fn needed_agent(&self, phase: OperationPhase, id: &AgentId) -> Option<&AgentProfile> {
        let [source, target] = self.agents();
        let needed = match phase {
            OperationPhase::Starting => [None, None],
            OperationPhase::Restoring => [None, target],
            _ => [source, target],
        };
        needed.into_iter().flatten().find(|agent| agent.id == *id)
    }

    /// Returns whether an instance that this work has stopped is not ready again.
    pub fn leaves_apps_down(&self, view: View) -> bool {
        self.task_stop.wait_for_start(view).is_some()
    }

    /// Lets the apps start again.
    pub fn unlock(&mut self, parts: &mut Parts) {
        self.downtime =
            self.task_stop.end(&self.selector, parts.round, parts.volumes).or(self.downtime);
    }

    /// Adds the figures of this work to the description of its operation.
    pub fn describe(&self, operation: &mut Operation) {
        let [_, chosen] = self.agents();
        operation.from = self.from.clone();
        operation.to = self.to.clone().or(chosen.map(|agent| agent.hostname.clone()));
        operation.backup = self.backup.clone();
        operation.downtime = self.downtime;
    }

    /// Describes the work of the client, given the tasks on the [sites](Self::sites) of the copy.
    pub fn client_copy(&self, tasks: Vec<StepTask>) -> Option<ClientCopy> {
        let [source, target] = <[StepTask; 2]>::try_from(tasks).ok()?.map(Some);
        let paths = self.volumes.iter().map(Volume::path).collect();
        Some(ClientCopy { source, target, paths, fixed_mb: None })
    }
}

/// Warns if a set has lost most of its data between two backups.
fn loss_warning(earlier: &Backup, latest: &Backup) -> Option<String> {
    if earlier.bytes < LOSS_BYTES_MIN || latest.bytes >= earlier.bytes / SHRINK_FACTOR_MAX {
        return None;
    }
    Some(format!(
        "the data has shrunk to less than a tenth; if that is a loss, restore the snapshot {}",
        earlier.id
    ))
}

/// Returns the agents to which a set may move.
pub(super) fn choice_for_move(
    to: Option<&str>,
    data: &Data,
    selector: &Selector,
    volumes: &Volumes,
) -> Result<Choice, OperationError> {
    let volume_agent = data.volume_agent().ok_or(OperationError::Changed)?;
    check_count(selector, volumes)?;

    let choice =
        to.map_or_else(|| Choice::Except(volume_agent.clone()), |to| Choice::Named(to.to_owned()));
    if choice.allows(volume_agent) {
        return Err(OperationError::AlreadyThere(volume_agent.name().to_owned()));
    }
    Ok(choice)
}
