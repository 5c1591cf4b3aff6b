//! Lookups: from a name to the addresses and ports of its instances.
//!
//! A task on the host's network has its agent's address. If that is 127.0.0.1, bridged clients get
//! their gateway's address. A bridged task has its own address on the same agent, and its agent's
//! address elsewhere. A task on a CNI network has its own address.

use std::net::IpAddr;

use mezzo_master_core::{Standing, TaskLocation};
use mezzo_proto::internal::v1::{Instance, LookupRequest};
use mezzo_proto::v1::state::{Name, Port};
use mezzo_proto::v1::{NetworkInfo, TaskState};
use mezzo_types::{
    AddressScope, AgentId, BRIDGE_NETWORK, CLUSTER_NETWORK, FrameworkId, PortMapping, TaskId,
};

use super::zones::Zones;
use super::{ADDRESSES_MAX, Candidates, PORTS_MAX, published};
use crate::records::Records;

/// Maximum number of instances in an answer. Their SRV records fill about a third of the largest
/// DNS message.
pub const INSTANCES_MAX: usize = 256;
/// Maximum number of frameworks that one lookup examines, so that it cannot delay the leader.
const FRAMEWORKS_MAX: usize = 64;
/// Maximum number of tasks that one lookup examines, for the same reason.
pub const CANDIDATES_MAX: usize = 4096;

pub(crate) fn lookup<'a>(
    records: &Records,
    zones: &Zones,
    request: LookupRequest,
    locate: &dyn Fn(&FrameworkId, &TaskId) -> Option<TaskLocation<'a>>,
    is_out_of_reach: &dyn Fn(&(FrameworkId, TaskId), IpAddr) -> bool,
) -> Vec<Instance> {
    let Some((_, owned)) = zones.owner(records, &request.framework) else { return Vec::new() };
    let frameworks = || owned.iter().take(FRAMEWORKS_MAX);

    // A published name takes precedence over the names of tasks.
    let published =
        frameworks().find_map(|id| Some((id, published::get(records, id, &request.name)?)));
    let candidates: Box<dyn Iterator<Item = (&FrameworkId, TaskId)>> = match published {
        Some((id, name)) => {
            Box::new(name.task_ids.iter().map(move |task| (id, task.as_str().into())))
        }
        None => Box::new(frameworks().flat_map(|id| {
            let tasks = zones
                .framework(id)
                .into_iter()
                .flat_map(|framework| framework.tasks.named(&request.name));
            tasks.map(move |task| (id, task.clone()))
        })),
    };

    // An unreachable task counts only while its framework publishes it. Otherwise it would keep its
    // name for weeks.
    let state_of = |task: &TaskLocation| published.and(task.doubted_state).unwrap_or(task.state);
    let asker = AgentId::from(request.agent_id.as_str());
    let running = candidates.take(CANDIDATES_MAX).filter_map(|(framework, id)| {
        let task = locate(framework, &id)
            .filter(|task| task.is_described && state_of(task) == TaskState::TaskRunning)?;
        let is_reachable = |name: &str, address| match name {
            _ if *task.agent == asker => true,
            _ if !AddressScope::of(address).is_routable() => false,
            // Each agent has its own bridge, so other agents reach a bridged task only through its
            // mapped ports.
            BRIDGE_NETWORK => false,
            CLUSTER_NETWORK => !is_out_of_reach(&(framework.clone(), id.clone()), address),
            _ => true,
        };

        let mut instance =
            of_task(&task, zones.framework(framework)?.tasks.ports(&id), is_reachable)?;
        instance.framework_id = framework.to_string();
        instance.task_id = id.to_string();
        Some((instance, task.standing))
    });

    // A new leader knows only the ids of a task until the task's agent reports. Meanwhile the
    // cached instance stays valid.
    let unreported = request.cached.into_iter().take(INSTANCES_MAX).filter_map(|cached| {
        let task = locate(&cached.framework_id.as_str().into(), &cached.task_id.as_str().into())?;
        let is_valid = !task.is_described
            && matches!(state_of(&task), TaskState::TaskStaging | TaskState::TaskRunning)
            && published
                .is_none_or(|(_, name)| name.task_ids.binary_search(&cached.task_id).is_ok());
        is_valid.then_some((cached, task.standing))
    });

    let fixed = published.and_then(|(_, name)| Some((of_addresses(name)?, Standing::Confirmed)));
    let all = fixed.into_iter().chain(running).chain(unreported);
    Candidates::new(all, INSTANCES_MAX).preferred()
}

fn of_addresses(name: &Name) -> Option<Instance> {
    let addresses = name.addresses.clone();
    let ports = name.ports.clone();
    (!addresses.is_empty()).then(|| Instance { addresses, ports, ..Instance::default() })
}

/// Describes a task as the asking agent sees it. `declared` are the ports of its `DiscoveryInfo`,
/// and `is_reachable` gets the name of a network and the task's address there. Returns `None` for a
/// task without a network.
fn of_task(
    task: &TaskLocation,
    declared: &[Port],
    is_reachable: impl Fn(&str, IpAddr) -> bool,
) -> Option<Instance> {
    let host_address = task.agent_address?.to_string();
    // The host's network has no name.
    let own_networks =
        Vec::from_iter(task.networks.iter().filter(|network| network.name.is_some()));
    if !own_networks.is_empty()
        && own_networks.iter().all(|network| network.ip_addresses.is_empty())
    {
        return None;
    }

    let (host_ports, mut ports) = if !own_networks.is_empty() {
        split_ports(&own_networks, declared, task.agent_address?)
    } else if declared.is_empty() {
        (allocated_ports(task), Vec::new())
    } else {
        (declared.to_vec(), Vec::new())
    };

    let all = own_networks.iter().flat_map(|network| {
        network.ip_addresses.iter().map(|ip| (network.name(), ip.ip_address()))
    });
    let reachable = all
        .take(ADDRESSES_MAX)
        .filter(|(network, ip)| ip.parse().is_ok_and(|address| is_reachable(network, address)));
    let mut addresses = Vec::from_iter(reachable.map(|(_, ip)| ip.to_owned()));
    if addresses.is_empty() {
        addresses.push(host_address.clone());
        ports.clear();
    }

    Some(Instance { addresses, ports, host_address, host_ports, ..Instance::default() })
}

fn allocated_ports(task: &TaskLocation) -> Vec<Port> {
    let ranges = task.resources.ports();
    let numbers = ranges.values().take(PORTS_MAX).filter_map(|number| number.try_into().ok());
    numbers.map(|number| Port { number, ..Port::default() }).collect()
}

/// Returns the mapped host ports, and the declared ports that have no mapping. A declared port may
/// give either number of a mapping. Only the mappings that are open on the address `agent` count.
fn split_ports(
    networks: &[&NetworkInfo],
    declared: &[Port],
    agent: IpAddr,
) -> (Vec<Port>, Vec<Port>) {
    let mappings = networks.iter().flat_map(|network| &network.port_mappings).take(PORTS_MAX);
    let mappings = mappings
        .filter_map(|it| PortMapping::parse(it.host_port, it.container_port, it.protocol()).ok())
        .filter(|mapping| mapping.host_ip.is_none_or(|address| address == agent));

    let mut mapped = Vec::new();
    let mut unmapped = declared.to_vec();
    for mapping in mappings {
        let protocol = mapping.protocol.as_str().to_owned();
        let is_mapped = |port: &Port| {
            [mapping.host_port, mapping.container_port].map(u32::from).contains(&port.number)
                && (port.protocol.is_empty() || port.protocol == protocol)
        };
        unmapped.retain(|port| !is_mapped(port));

        let name = declared.iter().find(|port| is_mapped(port)).map(|port| port.name.clone());
        mapped.push(Port {
            number: mapping.host_port.into(),
            protocol,
            name: name.unwrap_or_default(),
        });
    }
    (mapped, unmapped)
}
