//! The reasons why an app waits for its volumes, its room or their agent.

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{VolumeRefusal, Volumes};
use mezzo_toolkit::{AgentProfile, Demand, Mismatch, Rejections, mark_gone_advice};
use mezzo_types::Quantities;

use super::creation::Creation;
use super::project::ProjectSets;
use super::user::User;
use crate::Instance;
use crate::cluster::Cluster;
use crate::quota::Shortage;
use crate::rooms::{RoomId, Size};
use crate::round::Round;
use crate::workload::Workload;

/// The state of an app that mounts volumes.
pub(crate) struct MountReport<'a> {
    pub(super) project: &'a ProjectSets,
    pub(super) user: &'a User,
    pub(super) workload: &'a Workload,
    pub(super) round: &'a Round,
    pub(super) cluster: &'a Cluster,
    pub(super) volumes: &'a Volumes,
}

impl<'a> MountReport<'a> {
    /// Returns the reason why the app's tasks may run on the wrong volume, and cannot start again.
    pub fn doubt(&self) -> Option<VolumeRefusal> {
        let mut keys = self.user.members().flat_map(|(app, index)| app.volume_keys(index));
        keys.find_map(|key| self.volumes.check_view(&key).err())
    }

    /// Returns whether all volumes exist, so that only their agents can help.
    pub fn has_all_volumes(&self) -> bool {
        self.first_wait().is_none()
    }

    /// Returns the offers that did not fit the first of the app's sets that lacks volumes.
    pub fn rejections(&self) -> Option<&'a Rejections> {
        let (_, wait) = self.first_wait()?;
        self.project.rejections(&self.creation(&wait)?)
    }

    /// Describes the first wait. `rejections` are the offers that did not fit the app's launches.
    pub fn obstacle(&self, rejections: Option<&Rejections>) -> Option<String> {
        if let Some(doubt) = self.doubt() {
            return Some(format!("no further instance can start, because {doubt}"));
        }
        if !self.user.activity.should_run {
            return None;
        }

        match self.first_wait() {
            Some((index, wait)) => Some(match self.creation(&wait) {
                Some(creation) => format!("{wait}: {}", self.creation_phrase(&creation, index)),
                None => wait.to_string(),
            }),
            None => self
                .former_agent_phrase()
                .or_else(|| self.launch_phrase(rejections))
                .or_else(|| self.update_phrase()),
        }
    }

    fn first_wait(&self) -> Option<(u32, VolumeRefusal)> {
        let app = self.workload.app();
        let mut indexes = self.user.indexes.iter();
        indexes.find_map(|index| Some((*index, self.volumes.agent_for(app, *index).err()?)))
    }

    fn creation(&self, wait: &VolumeRefusal) -> Option<Creation<'a>> {
        let VolumeRefusal::Missing(key) = wait else { return None };
        Creation::of(
            self.project.set_of(key)?,
            self.project.users(),
            &self.round.config,
            self.volumes,
        )
    }

    fn creation_phrase(&self, creation: &Creation, index: u32) -> String {
        let demand = creation.demand();
        if let Some(ban) = creation.ban(self.round, &self.cluster.last_restore, self.volumes) {
            return ban.to_string();
        }
        if let Some(limit) = self.quota_phrase(&demand) {
            return limit;
        }

        let summary = self.project.rejections(creation).and_then(Rejections::summary);
        match (&creation.volume_agent, summary) {
            (Some(volume_agent), Some(summary)) => {
                format!(
                    "it must be on {}, beside the other volumes: {summary}",
                    volume_agent.name()
                )
            }
            (Some(volume_agent), None) => self.absence_phrase(volume_agent, index),
            (None, Some(summary)) => {
                format!("no agent suits all apps that share volumes with this app: {summary}")
            }
            (None, None) => format!("no agent has offered resources to the role {}", demand.role),
        }
    }

    /// Describes an unreachable task whose volumes have returned under another agent id.
    fn former_agent_phrase(&self) -> Option<String> {
        let mut unreachable =
            self.workload.instances().filter(|instance| instance.is_unreachable());
        unreachable.find_map(|Instance { app, index, agent, .. }| {
            let volume_agent = self.volumes.agent_for(app, *index).ok()??;
            (volume_agent.id != agent.id).then(|| {
                format!(
                    "the volumes of instance {index} are back on {}, but its task on the former \
                     agent may still run; {}",
                    volume_agent.name(),
                    mark_gone_advice(agent.id.as_str())
                )
            })
        })
    }

    /// Describes the first instance that is due, and has its volumes.
    fn launch_phrase(&self, rejections: Option<&Rejections>) -> Option<String> {
        let app = self.workload.need().filter(|need| need.count > 0 && !need.is_delayed)?.app;
        let (_, index) = self.workload.due_slots(&app).next()?;
        let volume_agent = self.volumes.agent_for(&app, index).ok()??;

        let mut rejections = rejections.into_iter().flat_map(Rejections::iter);
        let Some((_, rejection)) = rejections.find(|(agent, _)| **agent == volume_agent.id) else {
            return Some(self.absence_phrase(volume_agent, index));
        };
        let lacking = Size::of(&app.demand()) - self.cluster.rooms.idle(&app, &volume_agent.id);
        Some(format!(
            "instance {index} cannot start on {}, which has its volumes: {}",
            volume_agent.name(),
            self.shortage_phrase(&app, lacking, &rejection.mismatches)
        ))
    }

    /// Describes the first instance whose update waits for a larger room.
    fn update_phrase(&self) -> Option<String> {
        let app = self.workload.app();
        let index = self.workload.index_without_room()?;
        let volume_agent = self.volumes.agent_for(app, index).ok()??;
        let room = self.cluster.rooms.get(&RoomId::of(app), &volume_agent.id)?;
        Some(format!(
            "instance {index} keeps running until {} has room for its replacement: {}",
            volume_agent.name(),
            self.shortage_phrase(app, room.lacking(&app.id), room.shortage())
        ))
    }

    fn shortage_phrase(&self, app: &App, lacking: Size, mismatches: &[Mismatch]) -> String {
        if let Some(limit) = self.quota_phrase(&lacking.demand(&app.role)) {
            return limit;
        }
        if mismatches.is_empty() {
            return "that room has not been offered yet".to_owned();
        }

        let causes = Vec::from_iter(mismatches.iter().map(Mismatch::to_string)).join("; ");
        if mismatches.iter().all(|mismatch| matches!(mismatch, Mismatch::Policy(_))) {
            return causes;
        }
        format!("{causes}; ask for less, or stop other tasks on that agent")
    }

    fn quota_phrase(&self, demand: &Demand) -> Option<String> {
        let quotas = self.cluster.quotas.current(self.round.now)?;
        let shortage =
            Shortage::find(quotas, &demand.role, &demand.quantities(), &Quantities::new())?;
        Some(format!("{shortage}; raise the limit with `mezzo quota set`"))
    }

    fn absence_phrase(&self, volume_agent: &AgentProfile, index: u32) -> String {
        let host = volume_agent.name();
        let wait = format!("instance {index} waits for an offer of {host}, which has its volumes");
        let condition = self.cluster.engine.conditions().get(&volume_agent.id);
        if condition.deactivated {
            return format!("{wait}, and is drained; `mezzo reactivate {host}` ends that");
        }

        let is_up =
            self.cluster.growth.has_agent(&volume_agent.id) && condition.suspicion.is_none();
        match self.replaceable_instance(index) {
            Some((app, index)) if !is_up => format!(
                "{wait}; if that machine is lost, `mezzo app restore {app}` gets its last backup, \
                 and `mezzo app replace {app}.{index}` starts the instance without its data"
            ),
            _ => wait,
        }
    }

    /// Returns the app's own instance. For a one-off job, returns an instance that shares a volume.
    fn replaceable_instance(&self, index: u32) -> Option<(&'a PathId, u32)> {
        let app = self.workload.app();
        if app.one_off().is_none() {
            return Some((&app.id, index));
        }

        let key = app.volume_keys(index).into_iter().next()?;
        let members = &self.project.set_of(&key)?.members;
        let (sharer, index) = members.iter().find(|(other, _)| other.mezzo.job.is_none())?;
        Some((&sharer.id, *index))
    }
}
