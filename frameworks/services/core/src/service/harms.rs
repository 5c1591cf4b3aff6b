//! The harms that a command, or an operator's action, does to services.

use mezzo_harms::{Action, Harm, HarmKind, Impact, StoppedInstance, name_list};
use mezzo_types::AgentId;

use super::{Deletion, Service};
use crate::Command;
use crate::context::Context;
use crate::node::{Node, Volume};
use crate::package::Hook;

/// Compares a service with the result of a command.
pub(crate) fn harms_of_change(old: &Service, new: &Service, command: &Command) -> Vec<Harm> {
    let name = old.name();
    let loss = |message: String| Harm::new(HarmKind::DataLoss, name, message);
    let mut harms = Vec::new();

    if new.deletion == Some(Deletion::DeleteData) && old.deletion != new.deletion {
        let nodes = old.nodes.values().filter(|node| node.is_initialized()).map(|node| &node.name);
        if let Some(nodes) = name_list(nodes) {
            let message = format!("the service {name} is deleted with the data of {nodes}");
            harms.push(loss(message).requested_if(true));
        }
    }

    // The loss of a machine was confirmed when it was marked as gone.
    for node in old.nodes.values().filter(|node| node.is_initialized() && !node.is_lost()) {
        if deletes_unchecked(new, node) && !deletes_unchecked(old, node) {
            let message = format!(
                "the volume of {} of {name} is deleted, without a check that other nodes have its data",
                node.name
            );
            let mut harm = loss(message);
            if has_gate(old, node) {
                harm = harm.remedy("without --force, the gates make that check");
            }
            harms.push(harm);
        }
    }

    if matches!(command, Command::Adopt { .. }) && !new.is_deleted() {
        let empty = new.nodes.values().filter(|node| !node.is_initialized()).map(|node| &node.name);
        harms.extend(name_list(empty).map(|nodes| {
            loss(format!("{nodes} of {name} start empty, and give up any data that was not found"))
        }));
    }

    if old.writes_to_storage() && !new.writes_to_storage() && !new.is_deleted() {
        let message = format!("the backups of the service {name} end");
        let harm = Harm::new(HarmKind::LostProtection, name, message);
        harms.push(harm.requested_if(matches!(command, Command::Update(_))));
    }
    harms
}

/// Returns whether a plan is going to delete the volume of a node without running a gate.
fn deletes_unchecked(service: &Service, node: &Node) -> bool {
    let plans = service.plans.iter().filter(|plan| plan.header.force || !has_gate(service, node));
    let mut steps = plans.flat_map(|plan| plan.steps());
    steps.any(|step| step.node == node.name && step.is_open() && step.gives_up_volume())
}

/// Only a gate can know that other nodes have a node's data.
fn has_gate(service: &Service, node: &Node) -> bool {
    service.definition.type_of(node).hooks.contains_key(&Hook::Gate)
}

/// Returns the effects of an action on one service.
pub(crate) fn impact(service: &Service, action: &Action, cx: &Context) -> Impact {
    let name = service.name();
    let harm = match action {
        Action::Drain { agent_id, together_with, .. } => {
            return drain(service, &agent_id.as_str().into(), together_with, cx);
        }
        Action::RemoveAgent { agent_id, machine } => {
            return remove_agent(service, &agent_id.as_str().into(), machine, cx);
        }
        Action::RemoveVolume { id } => {
            let volumes = volumes(service).map(|volume| volume.id.to_string()).collect();
            let is_own = Impact { volumes, ..Impact::default() }.has_judged(id);
            let refusal = format!(
                "the volume belongs to the service {name}; use `mezzo service node replace`, or \
                 `mezzo service delete {name} --delete-data`"
            );
            return Impact { refusal: is_own.then_some(refusal), ..Impact::default() };
        }
        Action::RemoveFramework { framework_id } => {
            let is_own = cx.engine.framework_id().is_some_and(|own| own.as_str() == framework_id);
            let message = format!("all nodes of the service {name} are killed");
            (is_own && service.nodes.values().any(|node| node.pod.is_some()))
                .then(|| Harm::new(HarmKind::Downtime, name, message))
        }
        Action::RemoveSecret { role, name: secret, .. } => {
            let is_needed = !service.is_deleted()
                && service.role() == *role
                && service.secrets().values().any(|needed| action.removes_secret(needed));
            let message =
                format!("{secret} is used by the service {name}, whose nodes then cannot restart");
            is_needed.then(|| Harm::new(HarmKind::Downtime, secret, message).implied_by_force())
        }
        Action::RemoveBackupStorage { role } => {
            let message = format!("the backups of the service {name} fail");
            (service.writes_to_storage() && service.parent_role() == role)
                .then(|| Harm::new(HarmKind::LostProtection, role, message).implied_by_force())
        }
        // A service that another service uses cannot be deleted.
        Action::RemoveService { .. } | Action::KillTask { .. } => None,
    };
    Impact { harms: harm.into_iter().collect(), ..Impact::default() }
}

fn drain(service: &Service, agent: &AgentId, together_with: &[String], cx: &Context) -> Impact {
    let name = service.name();
    let mut impact = Impact::default();
    for node in service.nodes.values().filter(|node| node.agent() == Some(agent)) {
        if node.server().is_none() {
            continue;
        }

        impact.stopped.push(StoppedInstance {
            kind: "service".to_owned(),
            name: name.to_owned(),
            instance: node.name.clone(),
            reason: "its persistent volume is on this agent".to_owned(),
        });
        if !is_away(node) && !can_spare(service, node, together_with, cx) {
            let message = format!(
                "the node {} stops, and the service {name} has too few other ready nodes of its type",
                node.name
            );
            impact.harms.push(Harm::new(HarmKind::Downtime, name, message));
        }
    }
    impact
}

fn remove_agent(service: &Service, agent: &AgentId, machine: &str, cx: &Context) -> Impact {
    let on_agent = volumes(service).filter(|volume| volume.agent.id == *agent);
    let volumes = on_agent.map(|volume| volume.id.to_string()).collect();

    let mut harms = Vec::new();
    for node in service.nodes.values().filter(|node| node.agent() == Some(agent)) {
        // Only the gates know whether the peers have all data, and they can still run while the
        // agent answers.
        let is_replaceable =
            is_away(node) && has_gate(service, node) && can_spare(service, node, &[], cx);
        if node.is_initialized() && !node.is_lost() && !is_replaceable {
            let name = service.name();
            let message = format!("the volume of {} of the service {name} is given up", node.name);
            let mut harm = Harm::new(HarmKind::DataLoss, machine, message);
            // Without a gate, that command deletes the data too.
            if has_gate(service, node) {
                harm = harm.remedy(format!(
                    "while {machine} runs, `mezzo service node replace {name} {}` saves it",
                    node.name
                ));
            }
            harms.push(harm);
        }
    }
    Impact { harms, volumes, ..Impact::default() }
}

fn is_away(node: &Node) -> bool {
    node.is_suspect() || node.is_unreachable()
}

/// Returns whether the majority of a type's nodes, or the second node of a pair, stays ready
/// without `node` and the agents that are `leaving`.
fn can_spare(service: &Service, node: &Node, leaving: &[String], cx: &Context) -> bool {
    let leaves = |agent: &AgentId| leaving.iter().any(|other| other == agent.as_str());
    let peers = Vec::from_iter(service.of_type(&node.kind));
    let remaining = peers
        .iter()
        .filter(|peer| peer.agent() != node.agent() && !peer.agent().is_some_and(leaves))
        // A drain deactivates its agent at once, while a gate may keep the node ready for long.
        .filter(|peer| !peer.condition.deactivated && !cx.is_draining(peer))
        .filter(|peer| peer.is_ready() && !is_away(peer));

    let needed = if peers.len() == 2 { 1 } else { peers.len() / 2 + 1 };
    remaining.count() >= needed
}

fn volumes(service: &Service) -> impl Iterator<Item = &Volume> {
    let nodes = service.nodes.values();
    let of_nodes =
        nodes.flat_map(|node| node.volume.iter().chain(&node.replacement).chain(&node.retired));
    of_nodes.chain(&service.doomed)
}
