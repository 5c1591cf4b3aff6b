//! Imports and exports of the projects' volumes.
//!
//! A transfer is a one-off job, and has no record of its own. Its [`Lock`] lasts as long as the
//! job's run, so the volume's users start again however the job ends.
//!
//! A volume has one transfer at a time, which outlasts a change of leader. With `--stop`, the users
//! stop only once the job runs. An export is refused while a job writes to the volume.
//!
//! An import fills a second volume, which needs disk and quota, and is deleted after a failure.
//! Before the first `apply`, that volume goes to any agent with room, and has no limit.
//!
//! Replaced and persistent volumes cannot be transferred. Neither can the volumes of privileged
//! apps and of apps without an image, whose files belong to users of the machine.

use std::collections::BTreeSet;

use mezzo_apps_model::api::{Run, RunState, StartTransfer};
use mezzo_apps_model::{App, Direction, PathId, ProjectMount, Transfer, VolumeKey};

use crate::chronicle::commands::Description;
use crate::context::Context;
use crate::project_volumes::{Lock, VolumeWait};
use crate::sets::requests::check_holds;
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Catalog, Error, Goal, Instance};

/// The reason why a transfer cannot begin or end.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("{project} has no volume {0}; `mezzo app volumes ls` lists the volumes", project = .0.project)]
    NoVolume(VolumeKey),
    #[error("each replica has its own volume {0}; choose a replica with --index")]
    NoIndex(String),
    #[error("all replicas share the volume {0}; leave out --index")]
    Shared(String),
    #[error("{app} is using the volume {key}; --stop stops it until the {direction} ends")]
    InUse { key: VolumeKey, app: PathId, direction: Direction },
    #[error(
        "{app} is privileged or has no image, so the files of its volume {key} belong to users \
         of the agent's machine; run tar with `mezzo app exec {app}` instead"
    )]
    HostOwners { key: VolumeKey, app: PathId },
    #[error(
        "the volume {key} still belongs to {app}, a service of Mezzo 0.2; first apply its Compose \
         file, which passes the volume to the project"
    )]
    NotCarriedOver { key: VolumeKey, app: PathId },
    #[error(
        "the export must stop {app}, whose task is from Mezzo 0.2 and has the only copy of the \
         files in {path}; run tar with `mezzo app exec {app}` instead, or give up these files \
         with `mezzo app restart {app}`"
    )]
    OnlyCopy { app: PathId, path: String },
    #[error(
        "the job {job} is writing to the volume {key}, and must not be interrupted; wait for its \
         end, or run `mezzo job stop {job}`"
    )]
    JobRunning { key: VolumeKey, job: PathId },
    /// The volume is locked or contested.
    #[error("{0}")]
    Unavailable(String),
    #[error("the transfer {0} is not running; repeat the command")]
    NotRunning(PathId),
}

/// Returns the job `id`, which transfers a volume of its project.
pub(crate) fn plan_job(
    id: PathId,
    direction: Direction,
    request: StartTransfer,
    workloads: &Workloads,
    cx: &Context,
) -> Result<App, Error> {
    let StartTransfer { name, index, role, stop } = request;
    let mut key = VolumeKey { project: id.parent().unwrap_or_default(), name, index };
    check_holds(&key.project, cx)?;
    check_carried_over(&key, workloads)?;
    let mounts = mounts_of(&key, workloads);
    key.index = choose_index(&key, &mounts, cx)?;
    check_access(&key, &mounts, cx)?;

    let lock = Lock { job: id, direction, key: key.clone() };
    if direction == Direction::Export {
        for user in excluded(&lock, workloads) {
            check_stop_keeps_files(user)?;
            if user.app.mezzo.job.is_some() {
                return Err(TransferError::JobRunning { key, job: user.id.app.clone() }.into());
            }
        }
        workloads.check_restartable(excluded(&lock, workloads))?;
    }
    if !stop && let Some(user) = excluded(&lock, workloads).next() {
        return Err(TransferError::InUse { key, app: user.id.app.clone(), direction }.into());
    }

    let (role, size) = match (cx.volumes.current(&key), mounts.first()) {
        (Some(volume), _) => (&volume.role, volume.fixed_mb),
        _ if direction == Direction::Export => return Err(TransferError::NoVolume(key).into()),
        (None, Some((app, mount))) => (&app.role, mount.size),
        (None, None) => (role.as_ref().unwrap_or(&cx.config.default_role), None),
    };
    Ok(Transfer { direction, index: key.index }.job(lock.job, role, &key.name, size)?)
}

/// Checks that no service of Mezzo 0.2 has its own volume with the name of `key`.
fn check_carried_over(key: &VolumeKey, workloads: &Workloads) -> Result<(), TransferError> {
    for app in workloads.within(&key.project).map(Workload::app) {
        let has_volume = app.persistent_volumes().any(|(name, _)| *name == key.name);
        if has_volume && app.predates_mounts() && app.volume_project() == key.project {
            return Err(TransferError::NotCarriedOver { key: key.clone(), app: app.id.clone() });
        }
    }
    Ok(())
}

/// Refuses to stop a task of Mezzo 0.2 whose container has the files of an anonymous volume.
fn check_stop_keeps_files(Instance { app, task, .. }: &Instance) -> Result<(), TransferError> {
    match app.mounts().iter().find(|mount| mount.is_anonymous_in(&app.id)) {
        Some(mount) if task.predates_mounts => {
            Err(TransferError::OnlyCopy { app: app.id.clone(), path: mount.path.clone() })
        }
        _ => Ok(()),
    }
}

type AppMount<'a> = (&'a App, &'a ProjectMount);

/// Returns the definitions that mount the name of `key`, with any index.
fn mounts_of<'a>(key: &VolumeKey, workloads: &'a Workloads) -> Vec<AppMount<'a>> {
    let defined = workloads.within(&key.project).filter(|workload| !workload.is_removed());
    let apps = defined.map(|workload| &**workload.app());
    let members = apps.filter(|app| app.volume_project() == key.project);
    let mounts = members.flat_map(|app| app.mounts().iter().map(move |mount| (app, mount)));
    mounts.filter(|(_, mount)| mount.name == key.name).collect()
}

/// Checks the requested index. The only replica needs none.
fn choose_index(
    key: &VolumeKey,
    mounts: &[AppMount],
    cx: &Context,
) -> Result<Option<u32>, TransferError> {
    let existing = cx
        .volumes
        .of_project(&key.project)
        .filter(|volume| volume.key.name == key.name && volume.claims_name());
    let mut known = BTreeSet::from_iter(existing.map(|volume| volume.key.index));
    for (app, mount) in mounts {
        let last = app.instances.saturating_sub(1);
        known.extend([0, last].map(|index| app.volume_key(mount, index).index));
    }

    match (key.index, &Vec::from_iter(known)[..]) {
        (Some(_), [None]) => Err(TransferError::Shared(key.name.clone())),
        (None, [Some(only)]) => Ok(Some(*only)),
        (None, [Some(_), ..]) => Err(TransferError::NoIndex(key.name.clone())),
        (index, _) => Ok(index),
    }
}

/// Checks that a task can get the volume now, and would see the same owners as its users.
fn check_access(key: &VolumeKey, mounts: &[AppMount], cx: &Context) -> Result<(), TransferError> {
    let lock = cx.volumes.locks(&key.project).find(|lock| lock.key == *key);
    if let Some(wait) = lock.cloned().map(VolumeWait::Locked).or_else(|| cx.volumes.doubt(key)) {
        return Err(TransferError::Unavailable(wait.to_string()));
    }

    for (app, _) in mounts {
        if !app.has_user_namespace() {
            return Err(TransferError::HostOwners { key: key.clone(), app: app.id.clone() });
        }
    }
    Ok(())
}

/// Updates the lock of an app that has been examined, and stops the tasks that the lock excludes.
pub(crate) fn review(id: &PathId, catalog: &Catalog, workloads: &mut Workloads, cx: &mut Context) {
    let job = workloads.get(id);
    let Some(lock) = job.and_then(lock_of) else {
        if let Some(ended) = cx.volumes.unlock(id) {
            Description::of_transfer([&ended], "abandoned").record(None, catalog, cx);
        }
        return;
    };
    cx.volumes.lock(&lock);

    // A transfer that cannot start, or that a backup has brought back, must stop no task.
    if !job.is_some_and(Workload::has_ready_instance) || cx.engine.holds.contains(id) {
        return;
    }

    let running = excluded(&lock, workloads).filter(|user| !user.task.stopping);
    for user in Vec::from_iter(running.map(|user| user.id.clone())) {
        workloads.change(&user.app, |workload| workload.kill(&user, false, cx));
    }
}

/// Returns the apps whose tasks must end before the client of `job` may copy.
pub(crate) fn awaited_apps(job: &PathId, workloads: &Workloads) -> Result<BTreeSet<PathId>, Error> {
    let lock = running(job, workloads)?;
    Ok(excluded(&lock, workloads).map(|user| user.id.app.clone()).collect())
}

/// Confirms that the lock has lasted, and gives an imported volume its name.
pub(crate) fn finish(
    job: &PathId,
    workloads: &mut Workloads,
    cx: &mut Context,
) -> Result<(), Error> {
    let lock = running(job, workloads)?;
    check_holds(&lock.key.project, cx)?;
    let refusal = TransferError::NotRunning(job.clone());
    if excluded(&lock, workloads).next().is_some() {
        return Err(refusal.into());
    }

    if lock.direction == Direction::Import {
        if !cx.volumes.finish_import(job, &mut cx.store) {
            return Err(refusal.into());
        }
        // The former data may have caused the failures.
        let users = mounts_of(&lock.key, workloads).into_iter().map(|(app, _)| app.id.clone());
        for id in BTreeSet::from_iter(users) {
            workloads.change(&id, |workload| workload.reset_failures(cx));
        }
    }
    cx.volumes.unlock(job);
    Ok(())
}

/// A second run gets no lock, because other tasks may have used the volume in between.
fn lock_of(job: &Workload) -> Option<Lock> {
    let [Run { state: RunState::Active, .. }] = job.runs() else { return None };
    Lock::of(job.app())
}

/// Returns the lock of a job whose task has started.
fn running(id: &PathId, workloads: &Workloads) -> Result<Lock, TransferError> {
    let has_started = |job: &&Workload| job.instances().any(|own| own.task.started_at.is_some());
    let lock = workloads.get(id).filter(has_started).and_then(lock_of);
    lock.ok_or_else(|| TransferError::NotRunning(id.clone()))
}

fn excluded<'a>(lock: &'a Lock, workloads: &'a Workloads) -> impl Iterator<Item = &'a Instance> {
    mounting(&lock.key.project, workloads).filter(|user| lock.excludes(&user.app, user.index))
}

/// Returns the instances in a group whose tasks mount volumes that are not replaced.
pub(crate) fn mounting<'a>(
    group: &PathId,
    workloads: &'a Workloads,
) -> impl Iterator<Item = &'a Instance> + use<'a> {
    let users = workloads.within(group).filter(|workload| workload.has_tasks_in_rooms());
    users
        .flat_map(Workload::instances)
        .filter(|instance| instance.has_task_in_room() && instance.goal != Goal::Replaced)
}
