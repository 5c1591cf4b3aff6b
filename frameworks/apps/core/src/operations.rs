//! Backups, restores, moves, imports and exports of volumes.
//!
//! An *operation* is a stored sequence of phases. The phases that touch data run as *steps*: tasks
//! of the set's role, which belong to no app. Each phase is stored before its task starts, and each
//! step can be repeated, so a new leader continues where its predecessor has stopped.
//!
//! The operations of one project or app take turns. A repository thus has one writer, and the
//! replicas of an app stop one after the other. Imports and exports take no turn, because a client
//! waits for them.
//!
//! Steps are no jobs, because nightly backups would push the users' versions out of the history of
//! their groups, and would appear in `/v2`. A step's result needs the agent's own update, because
//! an answer to RECONCILE has neither the termination message nor the result of the pause.
//!
//! Updates, rollbacks and scaling proceed during an operation, but no task starts while the set is
//! stopped. Each review first verifies that the operation still has its volumes, so other requests
//! need not know of operations. An operation fails if it loses a volume or an agent that it needs.
//! The time without a master counts toward no limit.

mod backup_choice;
mod chains;
mod data;
mod destination;
mod migration;
mod operation;
mod parts;
mod plan;
mod restoration;
mod saved_definitions;
mod schedules;
mod selection;
mod set_work;
mod step_run;
mod stop_checks;
mod storages;
mod task_spec;
mod task_stop;
mod transfer;
mod turns;
mod wait;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_apps_model::backup::{
    self, ChooseBackup, ChosenBackup, DataSet, OperationKind, OperationPhase, RoleStorage,
    SetBackups,
};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_apps_volumes::{Selector, Volumes};
use mezzo_backups::Kind;
use mezzo_instances::TaskRelation;
use mezzo_proto::v1::TaskStatus;
use mezzo_types::{AgentId, Now};

use self::data::{Data, check_availability, check_certainty};
use self::operation::RunningOperation;
pub(crate) use self::parts::{Parts, View};
pub use self::plan::{OperationPlan, OperationRequest};
use self::plan::{PlannedOperation, Planner, settings_of};
use self::schedules::{BackupRecord, Schedules};
use self::set_work::{Purpose, SetWork};
use self::storages::Storages;
use self::turns::Turns;
use self::wait::OperationWait;
use self::work::Work;
use crate::chronicle::operations as chronicle;
use crate::index::within;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::store::{Snapshot, Store, Table};
use crate::timers::Timer;
use crate::wakeups::Wakeups;
use crate::{Error, Listing, OperationError, StopAnswer, StopCheck, VolumeId};

/// Time for which clients can read the result of an operation.
const RETENTION: Duration = Duration::from_secs(3600);
/// Maximum number of an owner's ended operations.
const ENDED_MAX: usize = 200;

#[derive(Default)]
pub(crate) struct Operations {
    /// The operations of each project or app, oldest first.
    by_owner: BTreeMap<PathId, Vec<RunningOperation>>,
    /// The owner of each operation, by the operation's id.
    owners: BTreeMap<String, PathId>,
    /// The owners that have an [active](RunningOperation::is_active) operation.
    active: BTreeSet<PathId>,
    /// The owners whose operations must be reviewed.
    changed: BTreeSet<PathId>,
    storages: Storages,
    schedules: Schedules,
}

impl Operations {
    /// Reads the records, and locks the volumes that were locked.
    pub fn restore(
        snapshot: &mut Snapshot,
        store: &mut Store,
        volumes: &mut Volumes,
    ) -> Operations {
        let mut operations = Operations {
            storages: Storages::restore(snapshot, volumes, store),
            ..Operations::default()
        };

        let mut stored = snapshot.read::<RunningOperation>(Table::Operations);
        stored.sort_by_key(RunningOperation::sequence);
        for mut operation in stored {
            operation.resume(store, volumes);
            operations.insert(operation);
        }
        operations
    }

    /// Ends all operations after a restore of the masters.
    pub fn distrust(&mut self, parts: &mut Parts) {
        let operations = self.by_owner.values_mut().flatten();
        for operation in operations.filter(|operation| !operation.phase().has_ended()) {
            operation.distrust(parts);
        }
        self.storages.chains.distrust(&mut parts.round.store);
    }

    // Requests

    pub fn plan(&self, request: OperationRequest, view: View) -> Result<OperationPlan, Error> {
        Planner { operations: self, view }.plan(request)
    }

    pub fn choose_backup(
        &self,
        request: &ChooseBackup,
        agents: &Listing,
        view: View,
    ) -> Result<ChosenBackup, Error> {
        Ok(backup_choice::choose(request, &self.storages.chains, agents, view)?)
    }

    /// Queues the operations of a plan, and returns their ids.
    pub fn start(
        &mut self,
        plan: OperationPlan,
        author: Option<&str>,
        round: &mut Round,
    ) -> Vec<String> {
        let mut ids = Vec::new();
        for PlannedOperation { set, work, joins, .. } in plan.orders {
            ids.push(joins.unwrap_or_else(|| self.enqueue(set, work, author, round)));
        }
        ids
    }

    fn enqueue(
        &mut self,
        set: DataSet,
        work: Work,
        author: Option<&str>,
        round: &mut Round,
    ) -> String {
        if work.touches_data() && !work.is_routine() {
            chronicle::record_request(work.kind(), &set, "started", author, round);
        }

        let last = self.by_owner.get(&set.owner).and_then(|operations| operations.last());
        let sequence = last.map_or(0, |last| last.sequence() + 1);
        let operation = RunningOperation::new(sequence, set, work, author, round);
        let id = operation.id().to_owned();
        self.insert(operation);
        id
    }

    fn insert(&mut self, operation: RunningOperation) {
        let owner = operation.set().owner.clone();
        self.owners.insert(operation.id().to_owned(), owner.clone());
        self.active.insert(owner.clone());
        self.changed.insert(owner.clone());
        self.by_owner.entry(owner).or_default().push(operation);
    }

    /// Ends an operation as a failure would. After the switch, only the wait for the apps ends.
    pub fn cancel(
        &mut self,
        id: &str,
        author: Option<&str>,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        let (operation, _) = self.change(id)?;
        if operation.phase().has_ended() {
            return Err(OperationError::Ended(id.to_owned()).into());
        }

        chronicle::record_request(
            operation.kind(),
            operation.set(),
            "cancelled",
            author,
            parts.round,
        );
        operation.fail(&OperationError::Cancelled.into(), parts);
        Ok(())
    }

    /// Notes that the client of an operation is ready to copy, or still copies.
    pub fn continue_copy(&mut self, id: &str) -> Result<(), Error> {
        let (operation, _) = self.change(id)?;
        Ok(operation.continue_copy()?)
    }

    pub fn confirm_copy(&mut self, id: &str, parts: &mut Parts) -> Result<(), Error> {
        let (operation, storages) = self.change(id)?;
        Ok(operation.confirm_copy(storages, parts)?)
    }

    pub fn fail_copy(&mut self, id: &str, cause: &str, parts: &mut Parts) -> Result<(), Error> {
        let (operation, _) = self.change(id)?;
        Ok(operation.fail_copy(cause, parts)?)
    }

    pub fn remove_storage(
        &mut self,
        role: &str,
        author: Option<&str>,
        round: &mut Round,
    ) -> Result<(), Error> {
        self.storages.remove(role, &mut round.store)?;
        chronicle::record_removed_storage(role, author, round);
        Ok(())
    }

    /// Returns an operation, and marks it as changed.
    fn change(
        &mut self,
        id: &str,
    ) -> Result<(&mut RunningOperation, &mut Storages), OperationError> {
        let unknown = || OperationError::Unknown(id.to_owned());
        let owner = self.owners.get(id).ok_or_else(unknown)?;
        self.changed.insert(owner.clone());

        let mut operations = self.by_owner.get_mut(owner).into_iter().flatten();
        let operation = operations.find(|operation| operation.id() == id).ok_or_else(unknown)?;
        Ok((operation, &mut self.storages))
    }

    // Events

    /// Takes note of an app that has been examined. `app` is `None` if the app was removed.
    pub fn note_app(&mut self, id: &PathId, app: Option<&App>) {
        self.schedules.update(id, app);
        if self.active.is_empty() {
            return;
        }

        let owners = id.parent().into_iter().chain([id.clone()]);
        self.changed.extend(owners.filter(|owner| self.active.contains(owner)));
    }

    /// Takes note of a change of a project's volumes, for which a step may have declined offers.
    pub fn note_volumes(&mut self, project: &PathId, wakeups: &mut Wakeups) {
        let operations = self.by_owner.get(project).into_iter().flatten();
        for operation in operations.filter(|operation| operation.is_active()) {
            wakeups.add_role(&operation.set().role);
            self.changed.insert(project.clone());
        }
    }

    /// Takes note of volumes to which a user has returned. A restore takes their last backups.
    pub fn note_choice(&mut self, ids: &[VolumeId], parts: &mut Parts) {
        let named = ids.iter().filter_map(|id| parts.volumes.get(id));
        let chosen = Vec::from_iter(named.flat_map(|own| parts.volumes.companions(own)).cloned());

        // The masters' backup may lack later backups of a volume.
        let restored_at = parts.cluster.last_restore.time();
        for volume in chosen {
            if let Some(backup) = &volume.history().last_backup
                && restored_at < Some(backup.time)
            {
                let key = volume.key();
                let owner = (volume.role(), &key.project);
                self.storages.chains.pin(owner, &backup.id, &[key.to_string()], parts);
            }
        }
    }

    /// Reacts to a change in the agents' conditions.
    pub fn note_agents(&mut self) {
        self.changed.extend(self.active.iter().cloned());
    }

    /// Reacts to an agent that is unreachable or gone.
    pub fn agent_lost(&mut self, agent: &AgentId, parts: &mut Parts) {
        for owner in &self.active {
            for operation in self.by_owner.get_mut(owner).into_iter().flatten() {
                operation.agent_lost(agent, parts);
            }
        }
        self.note_agents();
    }

    /// Reacts to the start or end of a subscription.
    pub fn subscription_changed(&mut self, now: Now, engine: &mut InstanceEngine) {
        for owner in &self.active {
            for operation in self.by_owner.get_mut(owner).into_iter().flatten() {
                operation.restart_wait();
                operation.reconcile(now, engine);
            }
        }
        self.note_agents();
    }

    pub fn handle_timeout(&mut self, owner: PathId, now: Now, engine: &mut InstanceEngine) {
        for operation in self.by_owner.get(&owner).into_iter().flatten() {
            operation.reconcile(now, engine);
        }
        self.changed.insert(owner);
    }

    pub fn stop_checked(&mut self, check: &StopCheck, answer: &StopAnswer) {
        for owner in &self.active {
            for operation in self.by_owner.get_mut(owner).into_iter().flatten() {
                operation.stop_checked(check, answer);
            }
        }
        self.note_agents();
    }

    pub fn handle_schedule(&mut self, owner: PathId) {
        self.schedules.wake(owner);
    }

    /// Applies the status of a task that belongs to no app.
    pub fn update(&mut self, status: &TaskStatus, parts: &mut Parts) -> TaskRelation {
        let Some(id) = RunningOperation::id_in(&status.task_id.value) else {
            return TaskRelation::Obsolete;
        };
        match self.change(id) {
            Ok((operation, storages)) => operation.update(status, storages, parts),
            Err(_) => TaskRelation::Obsolete,
        }
    }

    /// Uses the offers to a role for new volumes and for steps, before any app gets them.
    pub fn use_offers(&mut self, role: &str, offers: &mut [Offer], parts: &mut Parts) {
        for owner in &self.active {
            for operation in self.by_owner.get_mut(owner).into_iter().flatten() {
                if operation.set().role == role
                    && operation.use_offers(offers, &self.storages.chains, parts)
                {
                    self.changed.insert(owner.clone());
                }
            }
        }
    }

    /// Reviews one owner's schedules or operations. All apps and sets must have been reviewed.
    /// Returns false if nothing had changed.
    pub fn review(&mut self, parts: &mut Parts) -> bool {
        if let Some(owner) = self.changed.pop_first() {
            self.review_operations(&owner, parts);
            self.drop_ended(&owner, parts.round);
        } else if let Some(owner) = self.schedules.pop_due(parts.round) {
            for selector in selection::of_owner(&owner, parts.view()) {
                self.follow_schedule(selector, parts);
            }
            self.schedules.end_review(&owner);
        } else {
            return false;
        }
        true
    }

    fn review_operations(&mut self, owner: &PathId, parts: &mut Parts) {
        let mut turns = Turns::of(self.by_owner.get(owner).map_or(&[], Vec::as_slice));
        // A cause that keeps one replica down would take the other replicas down too.
        let mut culprits: Vec<(String, DataSet)> = Vec::new();
        let mut is_active = false;

        let operations = self.by_owner.get_mut(owner).into_iter().flatten();
        for operation in operations.filter(|operation| !operation.is_settled()) {
            if operation.phase() == OperationPhase::Queued
                && operation.work().interrupts_apps()
                && let Some((id, _)) =
                    culprits.iter().find(|(_, set)| share_app(set, operation.set()))
            {
                operation.fail(&OperationError::EarlierFailure(id.clone()).into(), parts);
            }

            if turns.excuses(operation) {
                operation.restart_wait();
            }
            let has_turn = turns.admits(operation);
            operation.review(has_turn, &mut self.storages, parts);
            turns.add(operation);

            if operation.leaves_apps_down(parts.view()) {
                culprits.push((operation.id().to_owned(), operation.set().clone()));
            }
            is_active |= operation.is_active();
        }

        if !is_active {
            self.active.remove(owner);
        }
    }

    fn drop_ended(&mut self, owner: &PathId, round: &mut Round) {
        let Some(operations) = self.by_owner.get_mut(owner) else { return };
        let ended = operations.iter().filter(|operation| !operation.is_active());
        let mut excess = ended.count().saturating_sub(ENDED_MAX);

        operations.retain(|operation| {
            let (false, Some(ended_at)) = (operation.is_active(), operation.ended_at()) else {
                return true;
            };
            let remaining = RETENTION.saturating_sub(round.time().since(ended_at));
            if excess == 0 && !remaining.is_zero() {
                round.ensure_timer(Timer::Operations(owner.clone()), remaining);
                return true;
            }

            excess = excess.saturating_sub(1);
            self.owners.remove(operation.id());
            round.store.delete(Table::Operations, operation.id());
            false
        });

        if operations.is_empty() {
            self.by_owner.remove(owner);
        }
    }

    /// Starts the backup of a set if its time has come. While the backup could only fail for a
    /// passing reason, the next review tries again.
    fn follow_schedule(&mut self, selector: Selector, parts: &mut Parts) {
        let data = Data::presumed(&selector, parts.view());
        self.schedules.note_set(&selector.owner, &data, parts.round, parts.volumes);
        let Some(policy) = self.schedules.policy(&data) else { return };

        let view = parts.view();
        let time = view.round.time();
        if BackupRecord::of(&data, time).next_time(&policy).is_none_or(|next| next > time) {
            return;
        }

        let set = data.describe(&selector);
        let storage = self.storages.get(&set.role).cloned();
        let must_wait = !view.cluster.engine.is_subscribed()
            || view.round.config.no_launches
            || storage.is_none()
            || self.working_on(&selector).next().is_some()
            || data.volume_agent().is_some_and(|volume_agent| {
                OperationWait::for_agent(volume_agent, &view.cluster.engine).is_some()
            })
            || data.silent_agent(&selector, view).is_some()
            || check_availability(&selector, view).is_err();
        if !must_wait {
            let purpose = Purpose::Backup(settings_of(Some(&policy), Kind::Scheduled, time));
            self.enqueue(
                set,
                Work::Set(SetWork::new(purpose, selector, storage)),
                None,
                parts.round,
            );
        }
    }

    // Views

    pub fn storage(&self, role: &str) -> Option<&RoleStorage> {
        self.storages.get(role)
    }

    pub fn storages(&self) -> impl Iterator<Item = &RoleStorage> {
        self.storages.iter()
    }

    /// Returns the secrets of a role's storage, and of the storages that operations still use.
    pub fn secret_uses(&self, role: &str) -> Vec<SecretUse> {
        let in_use = self.running().filter_map(|operation| operation.work().storage());
        let storages = in_use.filter(|storage| storage.role == role).chain(self.storage(role));

        let secrets = storages.flat_map(|storage| {
            [
                (RoleStorage::PASSWORD_SECRET, storage.password_version),
                (RoleStorage::SECRET_KEY_SECRET, storage.secret_key_version),
            ]
        });
        let uses = secrets.map(|(name, version)| SecretUse {
            name: name.to_owned(),
            app: None,
            version: Some(version),
            kind: SecretUseKind::BackupStorage,
        });
        uses.collect()
    }

    pub fn describe(&self, id: &str) -> Option<backup::Operation> {
        let mut operations = self.by_owner.get(self.owners.get(id)?)?.iter();
        operations.find(|operation| operation.id() == id).map(RunningOperation::describe)
    }

    /// Describes the operations on the sets of the app `id`, or on all sets in the group `id`.
    pub fn describe_within(&self, id: &PathId) -> Vec<backup::Operation> {
        let of_project = id.parent().and_then(|project| self.by_owner.get(&project));
        let of_app = of_project.into_iter().flatten().filter(|own| own.set().apps.contains(id));
        of_app.chain(within(&self.by_owner, id).flatten()).map(RunningOperation::describe).collect()
    }

    /// Describes the backups of the sets of the app `id`, or of all sets in the group `id`.
    pub fn set_backups(&self, id: &PathId, time: Timestamp, view: View) -> Vec<SetBackups> {
        let selectors = selection::within(id, view).into_iter();
        selectors.filter_map(|selector| self.backups_of(&selector, time, view)).collect()
    }

    fn backups_of(&self, selector: &Selector, time: Timestamp, view: View) -> Option<SetBackups> {
        let data = Data::presumed(selector, view);
        let volume_agent = data.volume_agent()?;
        let set = data.describe(selector);
        let policy = self.schedules.policy(&data);
        let policy = policy.as_ref();
        let record = BackupRecord::of(&data, time);
        let refusal = data.check_owners().err().map(|error| error.to_string());

        // The first upload of a large set can take hours, so a backup counts from its start.
        let operation = self.working_on(selector).next();
        let running_backup = operation.filter(|own| {
            own.kind() == OperationKind::Backup && own.phase() != OperationPhase::Queued
        });
        let judged_at = running_backup.map_or(time, RunningOperation::started_at);

        Some(SetBackups {
            agent_id: volume_agent.id.to_string(),
            host: volume_agent.hostname.clone(),
            policy: policy.cloned(),
            has_storage: self.storage(&set.role).is_some(),
            refusal: refusal.or_else(|| Some(check_certainty(selector, view).err()?.to_string())),
            last_backup: record.last_backup().cloned(),
            last_failure: record.last_failure().cloned(),
            next_backup_at: policy.and_then(|policy| record.next_time(policy)),
            overdue: policy.is_some_and(|policy| record.is_overdue(policy, judged_at)),
            operation: operation.map(RunningOperation::describe),
            set,
        })
    }

    /// Returns the operations that have not ended.
    fn running(&self) -> impl Iterator<Item = &RunningOperation> {
        let operations = self.active.iter().filter_map(|owner| self.by_owner.get(owner)).flatten();
        operations.filter(|operation| !operation.phase().has_ended())
    }

    /// Returns the operations that have not ended, and concern one of the selected volumes.
    fn working_on<'a, 's>(
        &'a self,
        selector: &'s Selector,
    ) -> impl Iterator<Item = &'a RunningOperation> + use<'a, 's> {
        let operations = self.by_owner.get(&selector.owner).into_iter().flatten();
        operations.filter(|own| !own.phase().has_ended() && own.work().overlaps(selector))
    }
}

fn share_app(first: &DataSet, second: &DataSet) -> bool {
    first.apps.iter().any(|app| second.apps.contains(app))
}
