//! The requests with which users give up data, or choose between volumes.
//!
//! Replacing an instance gives its whole set empty volumes, and ends the active runs of the set's
//! jobs. An old task on a cut-off agent must end before a new task gets its volumes. A deletion is
//! refused while a definition mounts the volume, or an app of the project is held.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_toolkit::AgentProfile;

use super::Sets;
use crate::context::Context;
use crate::project_volumes::VolumeStage;
use crate::workloads::Workloads;
use crate::{
    Error, Irreplaceable, Listing, ProjectVolume, VolumeError, VolumeId, VolumeStanding, successors,
};

/// Returns a volume that a user may delete.
pub(crate) fn deletable<'a>(
    id: &VolumeId,
    sets: &Sets,
    cx: &'a Context,
) -> Result<&'a ProjectVolume, Error> {
    let volume = existing(id, cx)?;
    check_holds(id.project(), cx)?;
    match sets.users(volume).into_iter().next() {
        Some(user) => Err(VolumeError::Mounted { key: volume.key.clone(), user }.into()),
        None => Ok(volume),
    }
}

/// Deletes [`deletable`] volumes with their data, once their stopping tasks have ended.
pub(crate) fn delete(ids: &[VolumeId], cx: &mut Context) {
    for id in ids {
        cx.volumes.set_standing(id, VolumeStanding::Deleted, &mut cx.store);
    }
}

/// Gives volumes their names, and restarts the tasks that mount the names.
pub(crate) fn keep(
    ids: &[VolumeId],
    listing: &Listing,
    sets: &Sets,
    workloads: &mut Workloads,
    cx: &mut Context,
) -> Result<(), Error> {
    let mut chosen = BTreeMap::new();
    for id in ids {
        let volume = candidate(id, cx)?;
        if chosen.insert(volume.key.clone(), volume.clone()).is_some() {
            return Err(VolumeError::ChosenTwice(volume.key.clone()).into());
        }
    }
    for volume in chosen.values() {
        check_neighbours(volume, &chosen, sets, cx)?;
        let claimants = cx.volumes.named(&volume.key).filter(|other| other.claims_name());
        check_agent(&volume.key, &volume.agent, claimants.map(|other| &other.agent), listing, cx)?;
    }

    for ProjectVolume { id, key, role, agent, .. } in chosen.into_values() {
        cx.volumes.make_current(&id, VolumeStage::Reinstated, &mut cx.store);
        cx.histories.edit(&id, &mut cx.store, |history| history.is_chosen = true);
        successors::rule_out(&id, &role, cx);
        stop_users(&[key].into(), Some(&agent), sets, workloads, cx);
    }
    // The search takes the inventory.
    cx.engine.search.start_soon(cx.now);
    Ok(())
}

/// Returns a volume that can become current.
fn candidate<'a>(id: &VolumeId, cx: &'a Context) -> Result<&'a ProjectVolume, Error> {
    let volume = existing(id, cx)?;
    let key = volume.key.clone();
    check_holds(&key.project, cx)?;

    let is_candidate = match volume.standing {
        VolumeStanding::Rival | VolumeStanding::Replaced => true,
        VolumeStanding::Current => successors::may_exist(id, cx),
        _ => false,
    };
    if !is_candidate {
        return Err(VolumeError::NoCandidate(key).into());
    }
    if cx.volumes.current(&key).is_some_and(|current| current.role != volume.role) {
        return Err(VolumeError::OtherRole(key).into());
    }
    Ok(volume)
}

/// Refuses to take apps from a usable volume to an agent that is drained or gone. A user may choose
/// an agent that is cut off, because its tasks may still be writing the newest data.
pub(crate) fn check_agent<'a>(
    key: &VolumeKey,
    agent: &AgentProfile,
    mut claimants: impl Iterator<Item = &'a AgentProfile>,
    listing: &Listing,
    cx: &Context,
) -> Result<(), VolumeError> {
    let moves_apps = claimants.any(|other| other.id != agent.id && !listing.has_left(&other.id));
    if !moves_apps {
        return Ok(());
    }

    let host = agent.name().to_owned();
    if listing.has_left(&agent.id) {
        return Err(VolumeError::Departed { key: key.clone(), host });
    }
    if cx.engine.conditions().get(&agent.id).deactivated {
        return Err(VolumeError::Drained { key: key.clone(), host });
    }
    Ok(())
}

/// Refuses to split a working set. A set that cannot start anyway may be repaired in steps.
fn check_neighbours(
    volume: &ProjectVolume,
    chosen: &BTreeMap<VolumeKey, ProjectVolume>,
    sets: &Sets,
    cx: &Context,
) -> Result<(), VolumeError> {
    let project = sets.projects.get(&volume.key.project);
    let Some(set) = project.and_then(|project| project.set_of(&volume.key)) else { return Ok(()) };
    if set.is_split(&cx.volumes) || set.doubt(&cx.volumes).is_some() {
        return Ok(());
    }

    let after = set.volumes.iter().filter_map(|key| chosen.get(key).or(cx.volumes.current(key)));
    let elsewhere = after.filter(|other| other.agent.id != volume.agent.id);
    let others = Vec::from_iter(elsewhere.map(|other| other.key.to_string())).join(", ");
    if others.is_empty() {
        return Ok(());
    }
    Err(VolumeError::Split {
        key: volume.key.clone(),
        host: volume.agent.name().to_owned(),
        others,
    })
}

/// The start of a whole set with empty volumes.
pub(crate) struct SetReplacement {
    keys: BTreeSet<VolumeKey>,
    members: BTreeSet<PathId>,
    /// One sentence for each effect.
    pub effects: Vec<String>,
    /// One sentence for each volume that is given up.
    pub losses: Vec<String>,
}

impl SetReplacement {
    /// Prepares the replacement of the set of an app's instance. Returns `None` if the app mounts
    /// no volume.
    pub fn of(id: &PathId, index: u32, sets: &Sets, cx: &Context) -> Result<Option<Self>, Error> {
        let Some((project, user)) = sets.user(id) else { return Ok(None) };
        let Some(app) = user.releases.first() else { return Ok(None) };
        let group = app.volume_project();
        check_holds(&group, cx)?;

        let refusal = |reason| Error::NotReplaceable { app: id.clone(), index, reason };
        let set = match app.volume_keys(index).first().and_then(|key| project.set_of(key)) {
            Some(set) if user.indexes.contains(&index) => set,
            _ => return Err(refusal(Irreplaceable::Missing)),
        };
        if set.home(&cx.volumes).is_none() && set.doubt(&cx.volumes).is_none() {
            return Err(refusal(Irreplaceable::InProgress));
        }

        let mut effects = Vec::new();
        for (member, index) in set.instances().filter(|(member, _)| member.mezzo.job.is_none()) {
            effects.push(format!("{} starts instance {index} with empty volumes", member.id));
        }

        let mut losses = Vec::new();
        let volumes = set.volumes.iter().flat_map(|key| cx.volumes.named(key));
        for ProjectVolume { id, key, role, agent, .. } in volumes.filter(|old| old.claims_name()) {
            if *role != app.role {
                return Err(VolumeError::OtherRole(key.clone()).into());
            }
            let host = agent.name();
            losses.push(format!(
                "{group} loses the data in its volume '{key}' on {host} (ID {})",
                id.short()
            ));
        }
        effects.push(format!(
            "the old volumes are kept until `mezzo app volumes rm {group} ID`; on a machine that \
             is only cut off, the old instances run until it returns"
        ));

        let members = set.apps().map(|member| member.id.clone()).collect();
        Ok(Some(SetReplacement { keys: set.volumes.clone(), members, effects, losses }))
    }

    /// Warns if `app` is a job that has prepared the old data. Such a job does not run by itself,
    /// because an import usually follows.
    pub fn note_migration(&mut self, app: &App) {
        let mut touched = app.dependencies.iter().chain([&app.id]);
        if app.mezzo.runs_on_deploy() && touched.any(|id| self.members.contains(id)) {
            let id = &app.id;
            self.effects.push(format!(
                "warning: the empty volumes lack the work of {id}; import your data, or run \
                 `mezzo job run {id}`"
            ));
        }
    }

    pub fn carry_out(self, sets: &Sets, workloads: &mut Workloads, cx: &mut Context) {
        for key in &self.keys {
            cx.volumes.set_aside(key, &mut cx.store);
        }
        stop_users(&self.keys, None, sets, workloads, cx);
    }
}

/// Stops the tasks that mount `keys`, whose volumes have changed. `home` is their new agent.
fn stop_users(
    keys: &BTreeSet<VolumeKey>,
    home: Option<&AgentProfile>,
    sets: &Sets,
    workloads: &mut Workloads,
    cx: &mut Context,
) {
    for app in BTreeSet::from_iter(keys.iter().flat_map(|key| sets.users_of_key(key))) {
        workloads.change(&app, |workload| workload.leave_volumes(keys, home, cx));
    }
}

fn existing<'a>(id: &VolumeId, cx: &'a Context) -> Result<&'a ProjectVolume, VolumeError> {
    let volume = cx.volumes.get(id).filter(|volume| volume.standing != VolumeStanding::Deleted);
    volume.ok_or_else(|| VolumeError::Unknown(id.clone()))
}

/// Fails if an app of the project is held, because its tasks may mount any of the volumes.
pub(crate) fn check_holds(project: &PathId, cx: &Context) -> Result<(), Error> {
    match cx.engine.holds.iter().find(|(app, _)| app.parent().as_ref() == Some(project)) {
        Some((app, _)) => Err(Error::Held(app.clone())),
        None => Ok(()),
    }
}
