//! Instances whose agent is being drained, or whose machine is shutting down.
//!
//! These instances count as old, and the scheduler declines the inverse offer once they have left.
//! Apps with volumes, jobs and apps with one instance per agent do not move.

use mezzo_apps_volumes::Volumes;
use mezzo_instances::Stop;
use mezzo_toolkit::Operator;

use super::Workload;
use super::delays::DelayChange;
use super::target::{Mark, WorkloadKind};
use crate::cluster::Cluster;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::ShutdownStep;
use crate::{Config, Goal, Instance, InstanceId};

impl Workload {
    /// Starts to move an instance to another agent. Returns false if the instance has no task or
    /// cannot move.
    pub fn evacuate(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> bool {
        self.agent_lost(id, round, cluster, volumes);
        let has_task = self.instances.get(id).is_some_and(|instance| !instance.is_idle());
        let may_launch = self
            .instances
            .target()
            .replacement()
            .is_some_and(|app| !self.has_given_up(app) && !app.has_mounts());
        let can_move = has_task && self.kind() == WorkloadKind::Movable && may_launch;
        if can_move {
            self.instances.edit(id, round, cluster, volumes, |instance| instance.evacuating = true);
            self.instances.change_delays(DelayChange::ResetAll, round.now);
        }
        can_move
    }

    pub fn cancel_evacuation(
        &mut self,
        id: &InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        self.instances.edit(id, round, cluster, volumes, |instance| instance.evacuating = false);
    }

    /// Moves or stops an instance whose machine is shutting down. Its stop counts as no failure.
    pub fn shut_down(
        &mut self,
        id: &InstanceId,
        step: ShutdownStep,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let must_stop = match step {
            // A job's task may still finish.
            ShutdownStep::Start if self.kind() == WorkloadKind::Job => false,
            ShutdownStep::Start => {
                !self.evacuate(id, round, cluster, volumes) || self.app().is_singleton()
            }
            ShutdownStep::StopUnplaced => {
                let is_leaving =
                    |instance: &Instance| self.instances.has(instance.slot(), Mark::Leaving);
                let lacks_room =
                    self.need().is_some_and(|need| need.count > 0 || need.unplaced.is_some());
                lacks_room && self.instances.get(id).is_some_and(is_leaving)
            }
            ShutdownStep::StopAll => true,
        };

        // A silent machine cannot confirm a stop, so the rules for suspect agents apply.
        let can_stop = |instance: &Instance| !instance.is_idle() && !instance.is_suspect();
        if must_stop
            && self.instances.get(id).is_some_and(can_stop)
            && !self.is_frozen(&round.config, &cluster.engine)
        {
            self.instances.stop(id, Goal::Running, Stop::Shutdown, round, cluster, volumes);
        }
    }

    /// Returns the reason why a drain cannot move an instance.
    pub fn pin(
        &self,
        instance: &Instance,
        config: &Config,
        engine: &InstanceEngine,
    ) -> Option<String> {
        let reason = match self.kind() {
            _ if instance.is_idle() || instance.goal != Goal::Running => return None,
            WorkloadKind::Resident => "its persistent volumes are on this agent",
            _ if instance.has_task_in_room() => "the volumes of its project are on this agent",
            WorkloadKind::PerAgent => "the app has one instance per agent",
            WorkloadKind::Job if self.app().gang().is_some() => {
                "all tasks of the gang must stop and start again, also on other agents"
            }
            WorkloadKind::Job => "the job's task must start again from the beginning",
            WorkloadKind::Movable if engine.holds.contains(self.id()) => "the app is held",
            WorkloadKind::Movable if config.disk_shortage.is_some() => {
                "the leading master's disk is full"
            }
            WorkloadKind::Movable if config.no_launches => "the scheduler runs with --no-launches",
            WorkloadKind::Movable if self.gave_up() => {
                "the app has given up after too many failures"
            }
            WorkloadKind::Movable => return self.pinning_constraint(instance),
        };
        Some(reason.to_owned())
    }

    fn pinning_constraint(&self, instance: &Instance) -> Option<String> {
        let app = self.app();
        let mut constraints = app.plain_constraints().into_iter().chain(app.pattern_constraints());
        let constraint = constraints.find(|constraint| {
            let wanted = match constraint.operator() {
                Operator::Is(name) if constraint.field() == "@name" => {
                    return instance.agent.has_name(name);
                }
                Operator::Is(value) | Operator::Cluster(Some(value)) => value.as_str(),
                Operator::Like(pattern) => pattern.as_str(),
                _ => return false,
            };
            matches!(constraint.field(), "hostname" | "@hostname" | "@agent")
                && instance.agent.field(constraint.field()) == Some(wanted)
        })?;
        Some(format!("the constraint {constraint} allows no other machine"))
    }
}
