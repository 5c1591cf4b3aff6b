//! The effects on apps of the actions that a master or an agent carries out.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::{SecretUse, SecretUseKind, Volume};
use mezzo_apps_model::{App, PathId, referenced_service, role_flag};
use mezzo_harms::{Action, Harm, HarmKind, Impact, StoppedInstance, name_list};
use mezzo_types::{AgentId, Now, SecretName};

use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::round::Round;
use crate::trial::without_room_elsewhere;
use crate::workloads::Workloads;
use crate::{Goal, Instance, Listing, Scheduler};

const HIDDEN_APPS: &str = "apps that you may not view";

pub(crate) struct Forecast<'a> {
    pub scheduler: &'a Scheduler,
    pub workloads: &'a Workloads,
    pub round: &'a Round,
    pub cluster: &'a Cluster,
    pub images: ImageView<'a>,
    pub now: Now,
    /// The master's agents, for the actions on an agent.
    pub listing: Option<&'a Listing>,
    pub may_view: &'a dyn Fn(&PathId) -> bool,
}

impl Forecast<'_> {
    pub fn of(&self, action: &Action) -> Impact {
        let harm = match action {
            Action::Drain { agent_id, moves_volumes, together_with } => {
                return self.drain(&agent_id.as_str().into(), together_with, *moves_volumes);
            }
            Action::RemoveAgent { agent_id, machine } => {
                return self.remove_agent(&agent_id.as_str().into(), machine);
            }
            Action::RemoveVolume { id } => {
                return Impact { refusal: self.owner_of(id), ..Impact::default() };
            }
            Action::RemoveFramework { framework_id } => self.remove_framework(framework_id),
            Action::RemoveService { name, role } => self.remove_service(name, role),
            // The scheduler itself refuses the removal of a storage. The shell knows all uses of
            // secrets, and the files that end with a task.
            Action::RemoveBackupStorage { .. }
            | Action::RemoveSecret { .. }
            | Action::KillTask { .. } => None,
        };
        Impact { harms: harm.into_iter().collect(), ..Impact::default() }
    }

    fn name_of(&self, id: &PathId) -> String {
        if (self.may_view)(id) { id.to_string() } else { HIDDEN_APPS.to_owned() }
    }

    fn drain(&self, agent: &AgentId, together_with: &[String], omits_volumes: bool) -> Impact {
        let has_volumes = |app: &App| app.is_resident() || app.has_mounts();
        let mut impact = Impact::default();
        for (instance, reason) in self.pinned(agent, together_with) {
            let Instance { id, app, index, agent, .. } = instance;
            if omits_volumes && has_volumes(app) {
                continue;
            }

            let name = self.name_of(&id.app);
            let is_visible = name != HIDDEN_APPS;
            // A job's task starts again, and every other agent has its own instance.
            let serves = app.mezzo.job.is_none() && app.mezzo.instances.is_none();
            if serves && !instance.is_suspect() {
                let host = agent.name();
                let message = if is_visible {
                    format!("instance {index} of {name} stops, and cannot leave {host}: {reason}")
                } else {
                    format!("{name} stop, and cannot leave {host}")
                };
                let mut harm = Harm::new(HarmKind::Downtime, &name, message);
                if has_volumes(app) {
                    harm =
                        harm.remedy(format!("`mezzo drain {host} --move-volumes` moves the data"));
                }
                impact.harms.push(harm);
            }

            if is_visible {
                let instance = index.to_string();
                impact.stopped.push(StoppedInstance {
                    kind: "app".to_owned(),
                    name,
                    instance,
                    reason,
                });
            }
        }

        remove_duplicates(&mut impact.harms);
        impact
    }

    /// Returns the instances that no other agent would start, each with the reason.
    fn pinned(&self, agent: &AgentId, together_with: &[String]) -> Vec<(&Instance, String)> {
        let mut pinned = Vec::new();
        let mut movable = Vec::new();

        // All leaving agents compete for the same room, in the same order for each question.
        let mut leaving = BTreeSet::from_iter(together_with.iter().map(|id| id.as_str().into()));
        leaving.insert(agent.clone());
        for id in leaving.iter().flat_map(|agent| self.cluster.agents.instances(agent)) {
            let Some(workload) = self.workloads.get(&id.app) else { continue };
            let Some(instance) = workload.instance(&id) else { continue };
            match workload.pin(instance, &self.round.config, &self.cluster.engine) {
                Some(reason) => pinned.push((instance, reason)),
                // The replacement of an instance that is already leaving may have taken its room.
                None if instance.is_idle() || instance.evacuating => {}
                None if instance.goal == Goal::Running => movable.push(instance),
                None => {}
            }
        }

        if let Some(listing) = self.listing {
            let leaves = |id: &AgentId| leaving.contains(id);
            let stuck = without_room_elsewhere(
                &leaves,
                movable,
                self.workloads,
                listing,
                self.cluster,
                self.images,
            );
            let reason = "no other agent has room for it";
            pinned.extend(stuck.into_iter().map(|instance| (instance, reason.to_owned())));
        }
        pinned.retain(|(instance, _)| instance.agent.id == *agent);
        pinned.sort_by_key(|(instance, _)| (&instance.id.app, instance.index));
        pinned
    }

    fn remove_agent(&self, agent: &AgentId, machine: &str) -> Impact {
        // The loss of their data says more about the instances with volumes.
        let mut impact = self.drain(agent, &[], true);
        impact.harms = impact.harms.into_iter().map(Harm::implied_by_force).collect();

        // A machine that has joined again has its volumes under its new id.
        let mut ids = self.scheduler.volumes_on(agent);
        ids.retain(|id| self.listing.and_then(|all| all.holder(id)).is_none_or(|own| own == agent));
        let ids = BTreeSet::from_iter(ids.iter().map(ToString::to_string));

        let all = self.scheduler.volumes(&PathId::root());
        let sets = self.scheduler.set_backups(self.now, &PathId::root());
        for volume in all.iter().filter(|volume| ids.contains(&volume.id)) {
            if (self.may_view)(&volume.app) {
                impact.volumes.push(volume.id.clone());
            }
            if volume.is_superseded(&all) {
                continue;
            }

            let backups = sets.iter().find(|backups| backups.set.contains(volume));
            let backup = match backups.and_then(|backups| backups.last_backup.as_ref()) {
                Some(backup) => format!("whose last backup is from {}", backup.time),
                None => "which has no backup".to_owned(),
            };
            let message = if (self.may_view)(&volume.app) {
                format!(
                    "the volume {} of {}, {backup}, is given up",
                    volume.shown_name(),
                    volume.app
                )
            } else {
                format!("volumes of {HIDDEN_APPS} are given up")
            };
            let remedy =
                format!("while {machine} runs, `mezzo drain {machine} --move-volumes` saves it");
            impact.harms.push(Harm::new(HarmKind::DataLoss, machine, message).remedy(remedy));
        }

        impact.harms.extend(self.sole_images(agent, machine));
        remove_duplicates(&mut impact.harms);
        impact
    }

    /// Names the needed images that no other agent serves, not even a drained agent.
    fn sole_images(&self, agent: &AgentId, machine: &str) -> Option<Harm> {
        let mut names = BTreeSet::new();
        for kept in self.scheduler.images_only_on(agent) {
            let mut others = kept.holders.iter().filter(|holder| holder.agent_id != agent.as_str());
            if kept.expires_at.is_some() || others.any(|holder| holder.state.serves()) {
                continue;
            }

            let is_visible = kept.used_by.union(&kept.kept_for).all(self.may_view);
            let name = format!("{}/{}", kept.image.role(), kept.image.name());
            names.insert(if is_visible { name } else { format!("images of {HIDDEN_APPS}") });
        }

        let message = format!("the only copies of the images {} are given up", name_list(names)?);
        let remedy = format!("while {machine} runs, `mezzo drain {machine}` has them copied");
        Some(Harm::new(HarmKind::DataLoss, machine, message).remedy(remedy))
    }

    fn remove_framework(&self, id: &str) -> Option<Harm> {
        self.cluster.engine.framework_id().filter(|own| own.as_str() == id)?;
        let running = self
            .workloads
            .iter()
            .filter(|workload| workload.instances().any(|instance| !instance.is_idle()));

        let names = BTreeSet::from_iter(running.map(|workload| self.name_of(workload.id())));
        let message = format!("all tasks of the app scheduler are killed: {}", name_list(names)?);
        Some(Harm::new(HarmKind::Downtime, &self.round.config.framework_name, message))
    }

    fn remove_service(&self, service: &str, role: &str) -> Option<Harm> {
        let mut uses = self.scheduler.secret_uses(role);
        uses.retain(|entry| referenced_service(&entry.name).as_deref() == Some(service));

        let message =
            format!("{} can no longer use the service {service}", users(uses, self.may_view)?);
        let remedy = "change or remove these apps first";
        Some(Harm::new(HarmKind::Downtime, service, message).remedy(remedy))
    }

    /// Refuses the destruction of a volume past its owner, which may only have been stopped.
    fn owner_of(&self, id: &str) -> Option<String> {
        let all = self.scheduler.volumes(&PathId::root());
        let volume @ Volume { app, .. } = all.iter().find(|volume| volume.id == id)?;
        let name = volume.shown_name();

        Some(if !(self.may_view)(app) {
            format!("the volume belongs to {HIDDEN_APPS}")
        } else if volume.of_project {
            format!(
                "{name} belongs to the project {app}; delete it with `mezzo app volumes rm {app} {}`",
                volume.short_id
            )
        } else {
            format!(
                "{name} belongs to the app {app}; `mezzo app volumes rm {app}` deletes its kept \
                 volumes, and `mezzo app rm {app} --delete-data` the others"
            )
        })
    }
}

/// Returns the harms of [`Action::RemoveSecret`], given all `uses` of the role's secrets.
pub fn harms_of_removing_secret(
    action: &Action,
    uses: impl IntoIterator<Item = SecretUse>,
    may_view: &dyn Fn(&PathId) -> bool,
) -> Vec<Harm> {
    let Action::RemoveSecret { role, name, .. } = action else { return Vec::new() };
    let mut by_effect: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for entry in uses {
        if action.removes_secret(&SecretName { name: entry.name.clone(), version: entry.version }) {
            let is_special =
                matches!(entry.kind, SecretUseKind::BackupStorage | SecretUseKind::Certificate);
            by_effect.entry(is_special.then_some(entry.kind)).or_default().push(entry);
        }
    }

    let harms = by_effect.into_iter().filter_map(|(kind, uses)| {
        let apps = users(uses, may_view)?;
        Some(match kind {
            Some(SecretUseKind::BackupStorage) => {
                let message =
                    format!("{name} opens the backups of the role {role}, which then fail");
                Harm::new(HarmKind::LostProtection, name, message)
                    .remedy(format!("first run `mezzo backup storage rm {}`", role_flag(role)))
            }
            Some(_) => {
                let message = format!(
                    "{name} is the certificate of the routes of {apps}, which keep only a copy \
                     until it expires"
                );
                Harm::new(HarmKind::Downtime, name, message)
                    .remedy("change or remove these routes first")
            }
            None => {
                let message =
                    format!("{name} is used by {apps}, whose tasks then cannot be replaced");
                Harm::new(HarmKind::Downtime, name, message)
                    .remedy("change or remove these apps first")
            }
        })
    });
    harms.map(Harm::implied_by_force).collect()
}

fn users(
    uses: impl IntoIterator<Item = SecretUse>,
    may_view: &dyn Fn(&PathId) -> bool,
) -> Option<String> {
    let names = uses.into_iter().map(|entry| match entry.app {
        Some(app) if may_view(&app) => app.to_string(),
        _ => HIDDEN_APPS.to_owned(),
    });
    name_list(BTreeSet::from_iter(names))
}

/// The harms to hidden apps all read the same.
fn remove_duplicates(harms: &mut Vec<Harm>) {
    let mut seen = BTreeSet::new();
    harms.retain(|harm| seen.insert(harm.id.clone()));
}
