//! The validation of the requests that start operations.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::time::Duration;

use mezzo_apps_model::backup::{
    DataSet, ForgetBackups, InspectBackups, OperationKind, OperationPhase, RoleStorage,
    StartBackup, StartMove, StartRestore, StartTransfer,
};
use mezzo_apps_model::{BackupPolicy, PathId, Timestamp};
use mezzo_apps_volumes::Selector;
use mezzo_backups::{Action, Keep, Kind, Repository, Sample};
use mezzo_types::{top_level_role, validate_role};

use super::data::Data;
use super::destination::is_named;
use super::restoration::Restoration;
use super::selection;
use super::set_work::{BackupSettings, Purpose, SetWork, choice_for_move};
use super::transfer::plan_transfer;
use super::work::{Access, Work};
use super::{Operations, View};
use crate::error::SNAPSHOTS_MAX;
use crate::{Error, OperationError, tenant};

/// Maximum number of a team's running operations that have no volumes. The number of volumes limits
/// the other operations.
const ACCESSES_MAX: usize = 16;
/// Number of days in which the scheduled backups read all stored data.
const SAMPLE_DAYS: u32 = 28;

/// A request that starts operations; see
/// [`Scheduler::plan_operations`](crate::Scheduler::plan_operations).
#[derive(Clone, Debug)]
pub enum OperationRequest {
    /// Tests a storage, and then makes it the storage of its role.
    SetStorage(RoleStorage),
    Inspect(InspectBackups),
    Forget(ForgetBackups),
    /// Backs up the sets of an app, or all sets in a group.
    BackUp(PathId, StartBackup),
    /// Restores snapshots to a project or an app.
    Restore(PathId, StartRestore),
    /// Moves the sets of an app, or all sets in a group.
    Move(PathId, StartMove),
    /// Imports or exports a volume of a project.
    Transfer(PathId, StartTransfer),
}

/// The operations of a valid request.
pub struct OperationPlan {
    pub(super) orders: Vec<PlannedOperation>,
}

/// One operation of a plan.
pub(super) struct PlannedOperation {
    pub set: DataSet,
    pub work: Work,
    /// The id of the existing operation that already does this work.
    pub joins: Option<String>,
    /// The apps whose tasks the work ends.
    pub stopped: Vec<PathId>,
}

impl OperationPlan {
    /// Returns the set of each operation, whose role and apps the caller must be allowed to change.
    pub fn sets(&self) -> impl Iterator<Item = &DataSet> {
        self.orders.iter().map(|order| &order.set)
    }

    /// Returns the apps whose tasks the new operations end.
    pub fn stopped_apps(&self) -> impl Iterator<Item = &PathId> {
        self.orders.iter().flat_map(|order| &order.stopped)
    }
}

pub(super) struct Planner<'a> {
    pub operations: &'a Operations,
    pub view: View<'a>,
}

impl Planner<'_> {
    pub fn plan(&self, request: OperationRequest) -> Result<OperationPlan, Error> {
        let orders = match request {
            OperationRequest::SetStorage(storage) => vec![self.check_storage(storage)?],
            OperationRequest::Inspect(request) => vec![self.inspect(request)?],
            OperationRequest::Forget(request) => vec![self.forget(request)?],
            OperationRequest::BackUp(id, request) => self.back_up(&id, &request)?,
            OperationRequest::Restore(id, request) => self.restore(&id, &request)?,
            OperationRequest::Move(id, request) => self.move_sets(&id, &request)?,
            OperationRequest::Transfer(id, request) => {
                vec![plan_transfer(id, request, self.operations, self.view)?]
            }
        };

        let View { round, .. } = self.view;
        for order in &orders {
            if round.config.no_launches {
                return Err(OperationError::LaunchesOff.into());
            }
            let group = tenant::of_set(&order.set);
            round
                .check_ceilings(&group, 0, 0)
                .map_err(|excess| Error::StoreFull { group, excess })?;
        }
        Ok(OperationPlan { orders })
    }

    fn check_storage(&self, storage: RoleStorage) -> Result<PlannedOperation, OperationError> {
        validate_role(&storage.role)?;
        storage.storage.validate()?;

        let access = Access { storage, repository: Repository::catalog(), action: Action::Check };
        self.access(PathId::root(), access)
    }

    fn inspect(&self, request: InspectBackups) -> Result<PlannedOperation, OperationError> {
        let InspectBackups { role, repository, definitions_of } = request;
        let storage = self.operations.storages.require(&role)?.clone();

        let action = definitions_of.map_or(Action::List, |id| Action::Definitions { id });
        self.access(PathId::root(), Access { storage, repository, action })
    }

    fn forget(&self, request: ForgetBackups) -> Result<PlannedOperation, OperationError> {
        let ForgetBackups { role, repository, ids } = request;
        let storage = self.operations.storages.require(&role)?.clone();

        // The operations of the repository's owner take turns with this operation.
        let owner = repository.owner().and_then(|owner| owner.parse().ok());
        match owner {
            Some(owner) if (1..=SNAPSHOTS_MAX).contains(&ids.len()) => {
                self.access(owner, Access { storage, repository, action: Action::Forget { ids } })
            }
            _ => Err(OperationError::InvalidSnapshot),
        }
    }

    fn access(&self, owner: PathId, access: Access) -> Result<PlannedOperation, OperationError> {
        let role = access.storage.role.clone();
        let of_team = self.operations.running().filter(|other| {
            other.set().volumes.is_empty()
                && top_level_role(&other.set().role) == top_level_role(&role)
        });
        if of_team.count() >= ACCESSES_MAX {
            return Err(OperationError::TooMany);
        }

        let set = DataSet { owner, of_project: true, role, ..DataSet::default() };
        Ok(PlannedOperation { set, work: Work::Access(access), joins: None, stopped: Vec::new() })
    }

    fn back_up(&self, id: &PathId, request: &StartBackup) -> Result<Vec<PlannedOperation>, Error> {
        self.check_conflicts(id, request.volume.as_deref(), None)?;

        let mut orders = Vec::new();
        for (selector, data) in self.select(id, request.volume.as_deref()) {
            let policy = self.operations.schedules.policy(&data);
            let mut settings = settings_of(policy.as_ref(), Kind::Manual, self.view.round.time());
            settings.mode = request.mode.unwrap_or(settings.mode);
            settings.takes_over = request.take_over;

            orders.push(self.order_backup(selector, &data, settings)?);
        }

        if orders.is_empty() {
            return Err(OperationError::NoVolumes(id.clone()).into());
        }
        Ok(orders)
    }

    fn order_backup(
        &self,
        selector: Selector,
        data: &Data,
        settings: BackupSettings,
    ) -> Result<PlannedOperation, Error> {
        let set = data.describe(&selector);
        self.operations.storages.require(&set.role)?;
        self.check_source(&selector, data)?;

        self.order(set, Purpose::Backup(settings), selector)
    }

    fn restore(&self, id: &PathId, request: &StartRestore) -> Result<Vec<PlannedOperation>, Error> {
        if !(1..=SNAPSHOTS_MAX).contains(&request.snapshots.len()) {
            return Err(OperationError::SnapshotCount(request.snapshots.len()).into());
        }

        let mut orders: Vec<PlannedOperation> = Vec::new();
        for snapshot in &request.snapshots {
            let (restoration, selector, set) = Restoration::plan(id, request, snapshot, self.view)?;
            self.operations.storages.require(&set.role)?;
            if orders.iter().any(|earlier| earlier.work.overlaps(&selector)) {
                return Err(OperationError::RestoredTwice(set.to_string()).into());
            }

            orders.push(self.order(set, Purpose::Restore(restoration), selector)?);
        }

        if !request.force {
            self.check_replicas(&orders)?;
        }
        Ok(orders)
    }

    /// Refuses to restore several replicas of a running app. They would switch one after the other,
    /// and each could copy the newer data from the remaining replicas.
    fn check_replicas(&self, orders: &[PlannedOperation]) -> Result<(), OperationError> {
        let ordered = orders.iter().map(|order| (&order.set, &order.work));
        let earlier = self.operations.running().map(|other| (other.set(), other.work()));

        let mut restored: BTreeMap<&PathId, BTreeSet<u32>> = BTreeMap::new();
        for (set, work) in ordered.chain(earlier) {
            for app in &set.apps {
                restored.entry(app).or_default().extend(work.restored_replica());
            }
        }

        for app in orders.iter().flat_map(|order| &order.set.apps) {
            let count = restored.get(app).map_or(0, BTreeSet::len);
            let runs_replicas = self.view.workloads.get(app).is_some_and(|workload| {
                workload.app().mezzo.job.is_none() && workload.desired() > 1
            });
            if count > 1 && runs_replicas {
                return Err(OperationError::RunningReplicas { app: app.clone(), count });
            }
        }
        Ok(())
    }

    fn move_sets(&self, id: &PathId, request: &StartMove) -> Result<Vec<PlannedOperation>, Error> {
        let StartMove { volume, from, to } = request;
        let is_on = |data: &Data, name: &str| {
            data.volume_agent().is_some_and(|volume_agent| is_named(volume_agent, name))
        };

        self.check_conflicts(id, volume.as_deref(), from.as_deref())?;
        let mut sets = self.select(id, volume.as_deref());
        if let Some(from) = from {
            sets.retain(|(_, data)| is_on(data, from));
        } else if sets.is_empty() {
            return Err(OperationError::NoVolumes(id.clone()).into());
        }
        // A request that has partly succeeded can be repeated.
        if let Some(to) = to
            && !sets.iter().all(|(_, data)| is_on(data, to))
        {
            sets.retain(|(_, data)| !is_on(data, to));
        }

        let mut orders = Vec::new();
        for (selector, data) in sets {
            self.check_source(&selector, &data)?;
            choice_for_move(to.as_deref(), &data, &selector, self.view.volumes)?;
            orders.push(self.order(
                data.describe(&selector),
                Purpose::Move(to.clone()),
                selector,
            )?);
        }
        Ok(orders)
    }

    /// Refuses a silent agent at once. An operation that is already queued waits for such an agent.
    fn check_source(&self, selector: &Selector, data: &Data) -> Result<(), Error> {
        data.check_source(selector, self.view)?;
        match data.silent_agent(selector, self.view) {
            Some(volume_agent) => {
                Err(OperationError::SilentSource(volume_agent.name().to_owned()).into())
            }
            None => Ok(()),
        }
    }

    /// Fails if a request covers a contested volume. The data of a set omits such a volume and its
    /// agent, so the request would succeed without it.
    fn check_conflicts(
        &self,
        id: &PathId,
        name: Option<&str>,
        agent: Option<&str>,
    ) -> Result<(), Error> {
        let View { sets, workloads, volumes, .. } = self.view;
        let of_project = volumes.of_project(&id.parent().unwrap_or_default());
        let mounted = of_project.filter(|volume| sets.users(volume).contains(id));
        let views = volumes.views_within(id).chain(mounted);

        let conflicts = workloads.within(id).flat_map(|own| volumes.conflicts_of(own.app()));
        let resources = conflicts.flat_map(|conflict| volumes.companions(conflict.first()));

        let mut named = views
            .chain(resources)
            .filter(|volume| name.is_none_or(|name| volume.key().to_string() == name));
        let covered = named.find_map(|volume| {
            let conflict = volumes.conflict(volume)?;
            let is_covered =
                agent.is_none_or(|agent| conflict.agents().any(|own| is_named(own, agent)));
            is_covered.then_some(conflict)
        });
        covered.map_or(Ok(()), |conflict| Err(conflict.refusal().into()))
    }

    fn select(&self, id: &PathId, volume: Option<&str>) -> Vec<(Selector, Data)> {
        let mut sets = Vec::new();
        for selector in selection::within(id, self.view) {
            let data = Data::of(&selector, self.view);
            if volume
                .is_none_or(|name| data.volumes.iter().any(|own| own.key().to_string() == name))
            {
                sets.push((selector, data));
            }
        }
        sets
    }

    /// Allows a set one further operation of each kind. A repeated request joins that operation.
    fn order(
        &self,
        set: DataSet,
        purpose: Purpose,
        selector: Selector,
    ) -> Result<PlannedOperation, Error> {
        let mut joins = None;
        for other in self.operations.working_on(&selector) {
            let is_same = match (other.work().purpose(), &purpose) {
                // The data of a backup that has begun may be older than the request.
                (Some(Purpose::Backup(theirs)), Purpose::Backup(own))
                    if other.phase() == OperationPhase::Queued && theirs.kind == own.kind =>
                {
                    theirs.mode == own.mode && (theirs.takes_over || !own.takes_over)
                }
                (Some(Purpose::Move(theirs)), Purpose::Move(own))
                    if other.phase() != OperationPhase::Starting =>
                {
                    // Two clients must not copy into one volume.
                    other.work().storage().is_some() && (own.is_none() || own == theirs)
                }
                (Some(Purpose::Restore(_)), Purpose::Restore(_))
                    if other.phase() != OperationPhase::Starting =>
                {
                    false
                }
                _ => continue,
            };

            let id = other.id().to_owned();
            if !is_same || other.set().role != set.role {
                return Err(OperationError::Busy { kind: other.kind(), id }.into());
            }
            joins = Some(id);
        }

        let storage = self.operations.storages.get(&set.role).cloned();
        let tasks = selection::tasks(&selector, self.view);
        let work = Work::Set(SetWork::new(purpose, selector, storage));

        let stops_apps = work.interrupts_apps() || work.kind() == OperationKind::Restore;
        let mut stopped = BTreeSet::new();
        if stops_apps && joins.is_none() {
            stopped.extend(set.apps.iter().chain(tasks.iter().map(|task| &task.id.app)).cloned());
        }
        Ok(PlannedOperation { set, work, joins, stopped: stopped.into_iter().collect() })
    }
}

/// A backup of a set without a policy lets no earlier snapshot expire.
pub(super) fn settings_of(
    policy: Option<&BackupPolicy>,
    kind: Kind,
    time: Timestamp,
) -> BackupSettings {
    let fallback = BackupPolicy { keep: Keep::MAX, ..BackupPolicy::default() };
    let BackupPolicy { mode, max_pause, keep, .. } = *policy.unwrap_or(&fallback);
    let sample_count = policy.map_or(SAMPLE_DAYS, |policy| backups_per_cycle(policy, time));
    BackupSettings {
        kind,
        mode,
        max_pause,
        keep,
        requested_at: time,
        takes_over: false,
        sample_count,
    }
}

fn backups_per_cycle(policy: &BackupPolicy, time: Timestamp) -> u32 {
    let end = time.plus(Duration::from_hours(24) * SAMPLE_DAYS);
    let times = iter::successors(policy.next_after(time), |time| policy.next_after(*time));
    let counts = (1..=Sample::COUNT_MAX).zip(times.take_while(|time| *time <= end));
    counts.last().map_or(1, |(count, _)| count)
}
