//! The plans and outages of a service in the journal. The entries omit the messages of nodes and
//! steps, because those quote the output of tasks.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_journal::{Entry, Health, Kind, Note, Subject, SubjectKind};

use super::Service;
use crate::StepState;
use crate::api::{NodeState, PlanState};
use crate::backups::BACKUP_PLAN;
use crate::context::Context;
use crate::node::Node;
use crate::plan::Step;

/// The state of a service before an input, from which the news follow.
pub(crate) struct Chronicle {
    last_ended_plan: Option<u64>,
    failed_plans: BTreeSet<u64>,
    /// Number of failed starts of each node that has any.
    failures: BTreeMap<String, u32>,
}

impl Chronicle {
    pub fn before(service: &Service) -> Chronicle {
        let failed = service.plans.iter().filter(|plan| plan.has(StepState::Failed));
        let failing = service.nodes.values().filter(|node| node.starts.failures > 0);
        Chronicle {
            last_ended_plan: service.history.front().map(|plan| plan.id),
            failed_plans: failed.map(|plan| plan.header.id).collect(),
            failures: failing.map(|node| (node.name.clone(), node.starts.failures)).collect(),
        }
    }

    /// Records the news of a service that has settled.
    pub fn record(self, service: &Service, cx: &mut Context) {
        if service.is_deleted() {
            Chronicle::end_problems(service.name(), cx);
        } else {
            self.record_ended_plans(service, cx);
            self.review_plans(service, cx);
            self.review_nodes(service, cx);
        }
    }

    /// Ends the problems of a deleted service.
    pub fn end_problems(name: &str, cx: &mut Context) {
        cx.outages.forget(cx.now, name, "deleted", &mut cx.journal);
        for plan in plans_with_problems(name, cx) {
            cx.journal.end(cx.now, &plan_key(name, &plan), "deleted");
        }
    }

    fn record_ended_plans(&self, service: &Service, cx: &mut Context) {
        let ended = service.history.iter().take_while(|plan| Some(plan.id) != self.last_ended_plan);
        let succeeded = Vec::from_iter(ended.filter(|plan| plan.state == PlanState::Complete));
        for plan in succeeded.into_iter().rev() {
            let summary = format!("{} succeeded", plan.name);
            cx.journal.end(cx.now, &plan_key(service.name(), &plan.name), &summary);
            cx.journal.record(cx.now, Note::new(subject_of(service), Kind::Plan, summary));
        }
    }

    /// All runs of a plan share one problem, so a backup that keeps failing is reported once.
    fn review_plans(&self, service: &Service, cx: &mut Context) {
        let name = service.name();
        for plan in &service.plans {
            let Some(step) = plan.steps().find(|step| step.state == StepState::Failed) else {
                continue;
            };
            let key = plan_key(name, &plan.header.name);
            if !self.failed_plans.contains(&plan.header.id) {
                cx.journal.repeat(cx.now, &key);
            }
            let summary = format!("{} failed on {}", plan.header.name, step.node);
            cx.journal.begin(cx.now, &key, problem(service, Kind::PlanFailed, &summary));
        }

        let overdue = service.overdue_plans(cx.now);
        for plan in &overdue {
            let key = plan_key(name, plan);
            if cx.journal.open_problem(&key).is_none() {
                let note = problem(service, Kind::PlanMissed, &format!("{plan} is overdue"));
                cx.journal.begin(cx.now, &key, note);
            }
        }

        for plan in plans_with_problems(name, cx) {
            let exists = service.plans.iter().any(|other| other.header.name == plan);
            // Only a good backup ends the problem of scheduled backups.
            let awaits_success = plan == BACKUP_PLAN && service.schedules.contains_key(&plan);
            if !exists && !awaits_success && !overdue.contains(&plan.as_str()) {
                cx.journal.end(cx.now, &plan_key(name, &plan), "cancelled or replaced");
            }
        }
    }

    fn review_nodes(&self, service: &Service, cx: &mut Context) {
        let name = service.name();
        // The crashes during a step fail its plan.
        let crashed = Vec::from_iter(service.nodes.values().filter(|node| {
            let earlier = self.failures.get(&node.name).copied().unwrap_or_default();
            node.starts.failures > earlier && node.claim.is_none()
        }));
        for node in &crashed {
            let members = service.nodes.len();
            let note =
                Note::new(subject_of(service), Kind::Crash, format!("{} crashed", node.name))
                    .hint(format!("mezzo service logs {name}"));
            cx.outages.crashed(cx.now, note, node.name.clone(), members, &mut cx.journal);
        }

        let down = Vec::from_iter(service.nodes.values().filter(|node| is_down(service, node)));
        let health = health_of(service, &down, cx);
        let review = cx.outages.review(cx.now, name, health, &mut cx.journal);
        if let Some(wait) = review.wait {
            cx.wake_at(cx.now.plus(wait));
        }

        let Some(kind) = review.problem else { return };
        let summary = if kind == Kind::CrashLoop {
            format!("{} keeps crashing", crashed.first().map_or("a node", |node| &node.name))
        } else if service.is_held() {
            "held after a restore of the masters, so failed nodes do not start again".to_owned()
        } else {
            let nodes = Vec::from_iter(down.iter().copied().map(describe)).join("; ");
            format!("{} of {} nodes down: {nodes}", down.len(), service.nodes.len())
        };
        cx.outages.report(cx.now, problem(service, kind, &summary), &mut cx.journal);
    }
}

fn is_down(service: &Service, node: &Node) -> bool {
    node.state() == NodeState::Unknown || service.is_unexpectedly_down(node)
}

fn health_of(service: &Service, down: &[&Node], cx: &Context) -> Health {
    let is_planned = |node: &&Node| node.claim.is_some() || node.is_blank();
    let is_failed_change =
        |step: &Step| step.state == StepState::Failed && step.operation.is_some();

    if !cx.engine.is_subscribed() {
        Health::Unknown
    } else if service.is_held() {
        // The records cannot tell which nodes run, so a lasting hold is the problem.
        Health::Starting
    } else if down.is_empty() {
        if service.nodes.values().all(Node::is_confirmed) { Health::Up } else { Health::Unknown }
    } else if !down.iter().all(is_planned) {
        let serves = |peer: &Node| peer.state() == NodeState::Ready;
        let has_peers = down.iter().all(|node| service.of_type(&node.kind).any(serves));
        if has_peers { Health::PartlyDown } else { Health::Down }
    } else if service.steps().any(is_failed_change) {
        // The plan has its own problem.
        Health::Unknown
    } else {
        Health::Starting
    }
}

fn describe(node: &Node) -> String {
    let Some(volume) = node.location() else { return format!("{} has no machine", node.name) };
    let state = match node.state() {
        NodeState::Lost => "is lost",
        NodeState::Unreachable | NodeState::Unknown => "is unreachable",
        NodeState::Maintenance => "waits for its machine to return",
        _ => "is not ready",
    };
    format!("{} on {} {state}", node.name, volume.agent.name())
}

pub(super) fn plan_key(service: &str, plan: &str) -> String {
    format!("plan:{service}/{plan}")
}

fn plans_with_problems(service: &str, cx: &Context) -> Vec<String> {
    let prefix = plan_key(service, "");
    let keys = cx.journal.open_problems_below(&prefix).filter_map(Entry::key);
    keys.filter_map(|key| key.strip_prefix(&prefix)).map(str::to_owned).collect()
}

fn problem(service: &Service, kind: Kind, summary: &str) -> Note {
    let hint = format!("mezzo service explain {}", service.name());
    Note::new(subject_of(service), kind, summary).hint(hint)
}

fn subject_of(service: &Service) -> Subject {
    Subject::new(SubjectKind::Service, service.name(), service.role())
}
