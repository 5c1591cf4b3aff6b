//! The DNS labels of the servers that the records lack.

use std::collections::BTreeMap;
use std::net::IpAddr;

use mezzo_instances::Stray;
use mezzo_proto::v1::{TaskState, TaskStatus};
use mezzo_types::AgentId;

use crate::context::Engine;
use crate::ids::{OwnerId, TaskName};
use crate::pod::{Pod, Readiness};

/// Adds the labels of an owner's stray servers, and of the leaders among them. `leader_labels`
/// has the node types with the labels of their leaders.
pub(crate) fn add_stray_labels<'a>(
    labels: &mut BTreeMap<&'a str, IpAddr>,
    engine: &'a Engine,
    owner: &OwnerId,
    address: impl Fn(&TaskStatus) -> Option<IpAddr>,
    leader_labels: &[(&str, &'a str)],
) {
    for (id, Stray { status, .. }) in engine.holds.strays(owner) {
        let task = TaskName::parse(id.as_str());
        if task.helper.is_some() {
            continue;
        }
        let Some(ip) = address(status) else { continue };
        labels.insert(task.node, ip);

        if !claims_to_lead(status) {
            continue;
        }

        // A silent server cannot withdraw its claim, so that claim yields to any other claim.
        let is_silent = is_silent(status, engine);
        for &(kind, leader) in leader_labels {
            let yields = is_silent && labels.contains_key(leader);
            if task.node_type() == Some(kind) && !yields {
                labels.insert(leader, ip);
            }
        }
    }
}

fn claims_to_lead(status: &TaskStatus) -> bool {
    let mut pod = Pod::default();
    pod.apply_check(status, 0);
    pod.readiness > Readiness::Ready
}

fn is_silent(status: &TaskStatus, engine: &Engine) -> bool {
    let agent = status.agent_id.as_ref().map(AgentId::from);
    status.state() == TaskState::TaskUnreachable
        || agent.is_some_and(|agent| engine.conditions().get(&agent).suspicion.is_some())
}
