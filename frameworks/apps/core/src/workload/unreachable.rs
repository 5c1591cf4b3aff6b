//! Unreachable instances of the apps with the default `unreachableStrategy`.
//!
//! Marathon forgets such an instance at once, and kills its task if the task returns. Masters that
//! lose all agents would then take down every app. Here, the instance is *retained*: it keeps its
//! routes, and is taken back if it returns.
//!
//! | Kind | The instance is given up when |
//! |---|---|
//! | Movable | Its replacement is ready |
//! | Job | An offer shows that the masters have other agents |
//! | One instance per agent | A new agent's instance is ready under the same index, or after [`PER_AGENT_RETENTION`] |

use std::time::Duration;

use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use mezzo_instances::deliberate_bug::{Bug, is_on};

use super::Workload;
use super::instances::Instances;
use super::target::{Mark, WorkloadKind, active};
use crate::cluster::Cluster;
use crate::instance::Phase;
use crate::round::Round;
use crate::{Instance, InstanceId};

/// Time for which an instance without a replacement is retained. A kill would gain nothing, so the
/// limit only ends the warnings about a machine that is gone for good.
const PER_AGENT_RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

impl Instances {
    /// Returns the time of unreachability after which a retained instance is given up; `None` while
    /// it must stay.
    pub fn retention(&self, instance: &Instance) -> Option<Duration> {
        let has_taken_over =
            |other: &Instance| (other.is_ready() && other.confirmed) || other.has_completed();
        if self.slot(instance.slot()).iter().any(has_taken_over) {
            return Some(Duration::ZERO);
        }
        (self.target().kind == WorkloadKind::PerAgent).then_some(PER_AGENT_RETENTION)
    }

    /// Returns the instances of the slots with [`Mark::Lost`].
    pub fn lost(&self) -> Vec<InstanceId> {
        let instances = self.marked(Mark::Lost).flat_map(|key| self.slot(key));
        let lost = instances.filter(|instance| instance.is_retained() && instance.confirmed);
        lost.map(|instance| instance.id.clone()).collect()
    }
}

impl Workload {
    /// Delays the replacement of a retained instance, because its agent is probably about to
    /// return.
    pub fn await_return(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let Some(instance) = self.instances.get(id) else { return };
        let is_replaced = active(self.instances.slot(instance.slot())).next().is_some();
        if instance.is_retained() && !is_replaced && self.kind() != WorkloadKind::PerAgent {
            self.instances
                .edit(id, round, cluster, volumes, |instance| instance.task.inactive = false);
            self.restart_deadline(round);
        }
    }

    /// Stops waiting for an unreachable instance, and counts that as a failure of its task.
    pub(super) fn give_up(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if cluster.engine.check_stop(&id.app, Stop::Failed).is_ok()
            && !is_on(Bug::AwaitsLostTasks)
            && let Some(instance) = self.instances.expunge(id, round, cluster, volumes)
        {
            self.task_ended(
                &instance,
                "the agent is unreachable".to_owned(),
                false,
                round,
                cluster,
                volumes,
            );
        }
    }

    /// Returns whether an instance is suspect, or all instances are unreachable. A deployment then
    /// waits for the agents.
    pub(super) fn awaits_silent_agents(&self) -> bool {
        let mut with_task =
            self.instances().filter(|instance| instance.phase() != Phase::Idle).peekable();
        let is_cut_off = with_task.peek().is_some() && with_task.all(Instance::is_suspect);
        is_cut_off || self.suspects().next().is_some()
    }
}
