//! Describes a service, and explains why it waits.

use mezzo_journal::Kind;
use mezzo_toolkit::mark_gone_advice;
use mezzo_types::Now;

use super::chronicle::plan_key;
use super::conditions::describe_silence;
use super::turns::blocker;
use super::{Deletion, Service};
use crate::StepState;
use crate::action::{Action, Invocation};
use crate::api::{
    BackupState, BackupStatus, NodeState, NodeStatus, PhaseStatus, PlanState, PlanStatus,
    ServiceState, ServiceStatus, StepStatus,
};
use crate::backups::BACKUP_PLAN;
use crate::context::{Context, Services};
use crate::definition::mask_urls;
use crate::node::{Node, Volume};
use crate::plan::{Origin, Plan, Step};

impl Service {
    pub(crate) fn status(&self, now: Now, cx: &Context) -> ServiceStatus {
        let package = &self.definition.package;
        let nodes = package.types.iter().flat_map(|kind| self.of_type(kind));
        let foreign = cx.unmanaged().namesake_reason(self.name());
        let mut problems = self.problems(now);
        if foreign.is_some() {
            problems.push("tasks of another service with this name are running".to_owned());
        }

        let mut reasons = Vec::new();
        if let Some(blockage) = self.blockage(cx) {
            problems.push(blockage.problem().to_owned());
            reasons.push(blockage.to_string());
        }
        reasons.extend(self.reasons(now, cx).into_iter().chain(foreign));

        ServiceStatus {
            name: self.name().to_owned(),
            package: package.spec.name.clone(),
            version: package.spec.version.clone(),
            role: self.role(),
            state: self.state(),
            reasons,
            problems,
            parameters: self.definition.masked().parameters,
            nodes: nodes.map(|node| self.node_status(node)).collect(),
            plans: self.plans.iter().map(plan_status).chain(self.history.iter().cloned()).collect(),
            held: self.is_held(),
            last_success: self.last_success.clone(),
            backups: self.backup_status(now, cx),
            effects: Vec::new(),
            harms: Vec::new(),
        }
    }

    fn backup_status(&self, now: Now, cx: &Context) -> Option<BackupStatus> {
        if self.is_deleted() || !self.definition.package.spec.plans.contains_key(BACKUP_PLAN) {
            return None;
        }

        // The journal's problem lasts until a backup succeeds.
        let problem = cx.journal.open_problem(&plan_key(self.name(), BACKUP_PLAN));
        let last_success = self.last_success.get(BACKUP_PLAN).copied();
        let state = if !self.schedules.contains_key(BACKUP_PLAN) {
            // A service that has never started has no data to lose.
            if !self.is_deployed {
                return None;
            }
            BackupState::Unscheduled
        } else if problem.is_some_and(|problem| problem.kind == Kind::PlanFailed) {
            BackupState::Failed
        } else if problem.is_some() || self.overdue_plans(now).contains(&BACKUP_PLAN) {
            BackupState::Overdue
        } else if last_success.is_none() {
            BackupState::Pending
        } else {
            BackupState::Good
        };

        let storage = self.definition.package.spec.storage.as_ref();
        Some(BackupStatus {
            state,
            schedule: self.schedules.get(BACKUP_PLAN).map(|schedule| schedule.cron.clone()),
            last_success,
            storage_parameter: storage.map(|storage| storage.backups.clone()),
            storage_role: self.writes_to_storage().then(|| self.parent_role().to_owned()),
        })
    }

    /// Returns the used service that must be deployed before this service, or whose record is
    /// unreadable.
    pub(super) fn awaited_service(&self, services: &Services) -> Option<&str> {
        self.uses().find(|name| match services.get(*name) {
            Some(used) => !self.is_deployed && !used.is_deployed,
            None => true,
        })
    }

    fn state(&self) -> ServiceState {
        let mut nodes = self.nodes.values();
        let mut failed = self.plans.iter().filter(|plan| plan.has(StepState::Failed));

        match self.deletion {
            _ if self.is_held() => ServiceState::Degraded,
            Some(Deletion::KeepData) if nodes.all(|node| node.pod.is_none()) => {
                ServiceState::Deleted
            }
            Some(_) => ServiceState::Busy,
            // The clients of a service do not notice that its backup has failed.
            None if failed.any(|plan| plan.header.name != BACKUP_PLAN) => ServiceState::Failed,
            None if self.plans.iter().any(|plan| !plan.has(StepState::Failed)) => {
                ServiceState::Busy
            }
            None if !self.plans.is_empty() => ServiceState::Degraded,
            None if nodes
                .all(|node| matches!(node.state(), NodeState::Ready | NodeState::Stopped)) =>
            {
                ServiceState::Ready
            }
            None => ServiceState::Degraded,
        }
    }

    fn reasons(&self, now: Now, cx: &Context) -> Vec<String> {
        if self.is_held() {
            return self.hold_reasons(cx);
        }
        if !self.is_deleted()
            && let Some(name) = self.awaited_service(&cx.services)
        {
            let progress = cx.services.get(name).map(Service::progress).unwrap_or_default();
            return vec![format!(
                "waiting for the service {name}{progress}; `mezzo service explain {name}` shows its progress"
            )];
        }

        let volumes = self
            .doomed
            .iter()
            .map(|volume| format!("deleting a volume on {}", volume.agent.name()));
        let overdue = self.overdue_plans(now).into_iter().map(|plan| {
            format!("{plan} is overdue; `mezzo service run {} {plan}` starts it", self.name())
        });
        let nodes = self
            .nodes
            .values()
            .filter_map(|node| describe_silence(node, now).or_else(|| self.node_reason(node)));

        self.plans
            .iter()
            .flat_map(|plan| self.plan_reasons(plan))
            .chain(overdue)
            .chain(nodes)
            .chain(volumes)
            .chain(self.nodes.values().find_map(|node| self.port_hint(node)))
            .chain(self.single_agent_hint())
            .chain(self.image_hint())
            .collect()
    }

    fn progress(&self) -> String {
        let ready = self.nodes.values().filter(|node| node.is_ready()).count();
        format!(" ({ready} of {} nodes ready)", self.nodes.len())
    }

    /// Names the alternatives to the package's registry if the containers of a new service cannot
    /// be created.
    fn image_hint(&self) -> Option<String> {
        let applies = self.session.has_failed_launch
            && !self.is_deployed
            && !self.is_deleted()
            && self.definition.text("runtime", None) == "image";
        if !applies {
            return None;
        }

        Some(format!(
            "if the agents cannot pull the image, name a copy with `mezzo service update {} --set image=IMAGE`, or create a service with --set runtime=host to use the agents' programs",
            self.name()
        ))
    }

    /// Names an agent that would suit the node if it had the node's ports.
    fn port_hint(&self, node: &Node) -> Option<String> {
        node.rejections.iter().find_map(|(agent, rejection)| {
            let port = *node.rejections.missing_ports(agent)?.first()?;
            let mut peers = self.nodes.values().filter(|peer| peer.name != node.name);
            if peers.any(|peer| peer.agent() == Some(agent) && peer.has_or_awaits_port(port)) {
                return None;
            }
            Some(format!(
                "{} could run on {}, but the port {port} is not free there; stop the task that holds that port, or add an agent",
                node.name, rejection.name
            ))
        })
    }

    /// Suggests the profile `dev` if a new service does not fit the only agent. That profile clears
    /// `placement`.
    fn single_agent_hint(&self) -> Option<String> {
        let unplaced = self.nodes.values().filter(|node| node.location().is_none());
        let applies = !self.is_deployed
            && !self.is_deleted()
            && !self.definition.text("placement", None).is_empty()
            && unplaced.map(|node| node.rejections.iter().count()).max() == Some(1);
        if !applies {
            return None;
        }

        Some(format!(
            "to try the package on one machine, run `mezzo service delete {} --data`, which deletes its data, and create the service with --profile dev",
            self.name()
        ))
    }

    fn plan_reasons(&self, plan: &Plan) -> Vec<String> {
        let name = &plan.header.name;
        let messages = plan
            .steps()
            .map(|step| (&step.node, step_message(step)))
            .filter(|(_, message)| !message.is_empty());
        let mut reasons =
            Vec::from_iter(messages.map(|(node, message)| format!("{name} {node}: {message}")));

        let is_failed_update =
            plan.header.origin == Origin::Configuration && plan.has(StepState::Failed);
        if is_failed_update && !self.releases.is_stable() && self.releases.stable.is_some() {
            reasons.push(format!(
                "`mezzo service rollback {}` returns to the last configuration that worked",
                self.name()
            ));
        }

        if plan.is_paused {
            reasons.push(format!(
                "{name} is paused; `mezzo service plan resume {}` continues",
                self.name()
            ));
        } else if reasons.is_empty()
            && let Some(other) = blocker(&self.plans, plan)
        {
            reasons.push(format!("{name} waits for the plan {}", other.header.name));
        }
        reasons
    }

    fn node_reason(&self, node: &Node) -> Option<String> {
        let details = [
            node.cleanup_warning().unwrap_or_default(),
            node.rejections.summary().unwrap_or_default(),
            node.download.clone(),
            node.message.clone(),
        ];
        let is_unplanned = self.plans.is_empty() && !self.is_deleted();
        let reason = match (node.state(), details.iter().find(|text| !text.is_empty())) {
            (NodeState::Lost, _) => "its agent is gone, so the node needs a replacement",
            (NodeState::Unreachable, _) => {
                let advice = mark_gone_advice("AGENT");
                &format!("its agent is unreachable; if the agent is lost, {advice}")
            }
            (NodeState::Maintenance, _) => "waiting for its agent to return",
            (NodeState::Stopped, _) => return None,
            (_, Some(details)) => details,
            _ if node.claim.is_some() => return None,
            (NodeState::Starting, _) if node.pod.is_none() => "waiting for an offer of its volume",
            (NodeState::Starting | NodeState::Unready, _) => "the server is not ready",
            (NodeState::Stopping, _) => "stopping",
            (state, _) if is_unplanned && (state == NodeState::Pending || node.is_outdated()) => {
                "its plan was cancelled; `mezzo service update` continues"
            }
            _ if node.has_failed_to_grow() => {
                "its volume could not grow; allow the scheduler `resize_volumes`, and restart the node"
            }
            _ => return None,
        };
        Some(format!("{}: {reason}", node.name))
    }

    fn node_status(&self, node: &Node) -> NodeStatus {
        NodeStatus {
            name: node.name.clone(),
            r#type: node.kind.clone(),
            state: node.state(),
            leader: node.is_leader() && !node.is_suspect(),
            host: format!("{}.{}", node.name, self.definition.domain()),
            id: node.location().map(|volume| volume.id.to_string()),
            agent: node.location().map(|volume| volume.agent.hostname.clone()),
            agent_id: node.location().map(|volume| volume.agent.id.to_string()),
            silent_since: node
                .condition
                .suspicion
                .map(|suspicion| suspicion.silent_since_unix_ns / 1_000_000_000),
            address: node.location().map(Volume::address),
            ports: node.ports.clone(),
            task: node.server().map(|(id, _)| id.clone()),
            failed_task: node.starts.failed_task.clone(),
            settings: mask_urls(&node.settings),
            outputs: node.outputs.clone(),
        }
    }
}

fn plan_status(plan: &Plan) -> PlanStatus {
    let state = match (plan.has(StepState::Failed), plan.is_paused, plan.has(StepState::Running)) {
        (true, ..) => PlanState::Failed,
        (_, true, _) => PlanState::Paused,
        (.., true) => PlanState::Running,
        _ => PlanState::Waiting,
    };

    let step = |step: &Step| StepStatus {
        node: step.node.clone(),
        state: step.state,
        message: step_message(step),
    };
    let phases = plan.phases.iter().map(|phase| PhaseStatus {
        name: phase.name.clone(),
        steps: phase.steps.iter().map(step).collect(),
    });
    PlanStatus {
        id: plan.header.id,
        name: plan.header.name.clone(),
        state,
        phases: phases.collect(),
    }
}

fn step_message(step: &Step) -> String {
    match step.actions.front() {
        _ if step.state == StepState::Failed => format!("failed: {}", step.message),
        _ if !step.message.is_empty() => format!("waiting: {}", step.message),
        Some(Action::Run(Invocation { hook, .. })) => {
            let verb =
                if step.attempt.is_some() { "running" } else { "waiting for an offer to run" };
            format!("{verb} {}", hook.map_or("the task".to_owned(), |hook| hook.to_string()))
        }
        Some(Action::Reserve) => "reserving resources".to_owned(),
        Some(Action::Stop(_)) => "stopping".to_owned(),
        Some(Action::AwaitReady) => "waiting until the server is ready".to_owned(),
        _ => String::new(),
    }
}
