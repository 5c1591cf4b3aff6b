//! The validation of a request to import or export a volume.

use std::collections::BTreeSet;

use mezzo_apps_model::backup::{DataSet, Direction, StartTransfer};
use mezzo_apps_model::{App, Invalid, PathId, ProjectMount, VolumeKey, check_volume_name};
use mezzo_apps_volumes::Selector;
use mezzo_types::validate_role;

use super::TransferWork;
use crate::operations::data::Data;
use crate::operations::destination::check_count;
use crate::operations::plan::PlannedOperation;
use crate::operations::task_stop::TaskStop;
use crate::operations::work::Work;
use crate::operations::{Operations, View};
use crate::operations::{migration, selection};
use crate::{Error, Instance, OperationError, TransferError, VolumeId};

impl From<TransferError> for Error {
    fn from(error: TransferError) -> Error {
        Error::Operation(error.into())
    }
}

type AppMount<'a> = (&'a App, &'a ProjectMount);

pub(in crate::operations) fn plan_transfer(
    project: PathId,
    request: StartTransfer,
    operations: &Operations,
    view: View,
) -> Result<PlannedOperation, Error> {
    let StartTransfer { direction, name, index, role, stop } = request;
    check_volume_name(&name).map_err(|rule| Invalid::at("/name", rule))?;
    let mut key = VolumeKey { project, name, index };
    let mounts = mounts_of(&key, view);
    key.index = choose_index(&key, &mounts, view)?;

    let current = view.volumes.current(&key);
    let (role, fixed_mb) = match (current, mounts.first()) {
        (Some(volume), _) => (volume.role(), volume.fixed_mb()),
        (None, Some((app, mount))) => (app.role.as_str(), mount.size),
        (None, None) => {
            // The replicas' volumes of one name share their role.
            let mut named = view.volumes.of_project(&key.project).filter(|own| own.claims_name());
            let sibling = named.find(|own| own.key().name == key.name).map(|own| own.role());
            (sibling.or(role.as_deref()).unwrap_or(&view.round.config.default_role), None)
        }
    };
    validate_role(role).map_err(OperationError::from)?;
    let work = TransferWork {
        direction,
        key: key.clone(),
        fixed_mb,
        current: current.map(|volume| (volume.id().clone(), volume.agent().clone())),
        destination: None,
        task_stop: TaskStop::default(),
        stopped: BTreeSet::new(),
        downtime: None,
    };

    let selector = work.selector();
    drop(view.cluster.grants(view.volumes).for_new_copy(&selector)?);
    if let Some(other) = operations.working_on(&selector).next() {
        return Err(OperationError::Busy { kind: other.kind(), id: other.id().to_owned() }.into());
    }
    check_users(&key, &mounts, view)?;
    check_volume(&work, &selector, view)?;

    let obstacles = selection::obstacles(&selector, work.kind(), view);
    if direction == Direction::Export {
        check_interruption(&key, &obstacles, view)?;
    }
    if !stop && let Some(user) = obstacles.first() {
        return Err(
            TransferError::InUse { key, app: user.id.app.clone(), kind: work.kind() }.into()
        );
    }

    let apps = BTreeSet::from_iter(mounts.iter().map(|(app, _)| app.id.clone()));
    let set = DataSet {
        owner: key.project.clone(),
        of_project: true,
        role: role.to_owned(),
        volumes: vec![key.to_string()],
        apps: apps.into_iter().collect(),
    };
    let stopped = obstacles.iter().map(|user| user.id.app.clone()).collect();
    Ok(PlannedOperation { set, work: Work::Transfer(work), joins: None, stopped })
}

/// Returns the definitions that mount the name of `key`, with any index.
fn mounts_of<'a>(key: &VolumeKey, view: View<'a>) -> Vec<AppMount<'a>> {
    let defined = view.workloads.within(&key.project).filter(|workload| !workload.is_removed());
    let apps = defined.map(|workload| &**workload.app());
    let members = apps.filter(|app| app.volume_project() == key.project);
    let mounts = members.flat_map(|app| app.mounts().iter().map(move |mount| (app, mount)));
    mounts.filter(|(_, mount)| mount.name == key.name).collect()
}

/// Checks the requested index. An app with one replica needs no index.
fn choose_index(
    key: &VolumeKey,
    mounts: &[AppMount],
    view: View,
) -> Result<Option<u32>, TransferError> {
    let of_project = view.volumes.of_project(&key.project);
    let existing =
        of_project.filter(|volume| volume.key().name == key.name && volume.claims_name());
    let mut known = BTreeSet::from_iter(existing.map(|volume| volume.key().index));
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

/// Checks that the task would see the same files and owners as the users of the name.
fn check_users(key: &VolumeKey, mounts: &[AppMount], view: View) -> Result<(), TransferError> {
    migration::check_name(key, view.workloads)?;

    // An import would fill a new volume beside the volume that the user means.
    if mounts.is_empty() && view.volumes.current(key).is_none() {
        let name = key.name.trim_start_matches('/');
        let apps = view.workloads.within(&key.project).map(|workload| workload.app());
        let mut members = apps.filter(|app| app.volume_project() == key.project);
        if let Some(app) = members.find(|app| app.persistent_volumes().any(|(own, _)| own == name))
        {
            return Err(TransferError::Persistent { name: name.to_owned(), app: app.id.clone() });
        }
    }

    match mounts.iter().find(|(app, _)| !app.has_user_namespace()) {
        Some((app, _)) => Err(TransferError::HostOwners { key: key.clone(), app: app.id.clone() }),
        None => Ok(()),
    }
}

/// Checks that the volume can be read, or that a new volume can join its set.
fn check_volume(work: &TransferWork, selector: &Selector, view: View) -> Result<(), Error> {
    let TransferWork { key, .. } = work;
    match (work.direction, view.volumes.current(key)) {
        (Direction::Export, None) => return Err(TransferError::NoVolume(key.clone()).into()),
        (Direction::Export, Some(volume)) => {
            view.cluster.grants(view.volumes).check_up_to_date(&[volume])?
        }
        (Direction::Import, _) if !VolumeId::fits(key) => {
            return Err(TransferError::LongName(key.clone()).into());
        }
        (Direction::Import, _) => check_count(selector, view.volumes)?,
    }

    let data = Data::of(selector, view);
    let Some(volume_agent) = data.silent_agent(selector, view) else { return Ok(()) };
    let host = volume_agent.name().to_owned();
    Err(match data.members.iter().find(|(app, _)| app.mezzo.job.is_none()) {
        Some((app, index)) => {
            TransferError::SilentVolumeAgent { host, app: app.id.clone(), index: *index }.into()
        }
        None => OperationError::SilentSource(host).into(),
    })
}

/// Checks that the writers of a volume lose nothing by their stop, and would start again.
fn check_interruption(key: &VolumeKey, writers: &[&Instance], view: View) -> Result<(), Error> {
    for Instance { app, task, .. } in writers {
        // The container of a task from Mezzo 0.2 has the files of its anonymous volumes.
        if task.lacks_mounts
            && let Some(mount) = app.mounts().iter().find(|mount| mount.is_anonymous_in(&app.id))
        {
            let path = mount.path.clone();
            return Err(TransferError::OnlyCopy { app: app.id.clone(), path }.into());
        }
        if app.mezzo.job.is_some() {
            return Err(TransferError::JobRunning { key: key.clone(), job: app.id.clone() }.into());
        }
    }
    view.workloads.check_restartable(writers.iter().copied())
}
