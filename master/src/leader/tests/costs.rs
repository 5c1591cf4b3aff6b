//! The costs of a takeover (`docs/develop/testing.md`). The test is here, because the leader loop
//! joins the core, the detector and the cluster network.

use std::net::Ipv4Addr;

use anyhow::Result;
use mezzo_clock::Clock;
use mezzo_master_core::Registry;
use mezzo_master_state::{keys, put};
use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{
    AgentRecord, FrameworkRecord, Placement, SubnetRecord, TaskAddressRecord,
};
use mezzo_proto::v1;
use mezzo_tests_budgets::{AGENTS_FEW, AGENTS_MANY, Counts, Floor, Operation};
use mezzo_types::{AgentId, ClusterRange, FrameworkId, TaskId};

use super::promote;
use crate::flags::Flags;
use crate::registry::standby::Standby;

const FRAMEWORK: &str = "apps";
const ROLE: &str = "shop";
const FIRST_SUBNET: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 0);
const FIRST_MACHINE: Ipv4Addr = Ipv4Addr::new(172, 16, 0, 1);

#[test]
fn takeover_keeps_its_budget_in_any_cluster() -> Result<()> {
    let measure = |agent_count| {
        let registry = registry(agent_count);
        Floor::default().measure(|| Ok(take_over(&registry)))
    };

    let few = measure(AGENTS_FEW)?;
    Counts::check_growth(&few, &measure(AGENTS_MANY)?)?;
    Operation::of_cores("takeover").check(|| Ok(few.clone()))
}

fn take_over(registry: &Registry) -> Counts {
    let clock = Clock::start();
    let standby = Standby::new(&Flags::from_args(&[]), clock, registry);

    let allocated = allocation_counter::measure(|| drop(promote(standby, clock)));
    Counts::from_iter([
        ("master.allocations", allocated.count_total),
        ("master.allocated_bytes", allocated.bytes_total),
    ])
}

/// Returns a cluster in which each agent has a subnet, and a task on the cluster network.
fn registry(agent_count: usize) -> Registry {
    let mut registry = Registry::default();
    let id = FrameworkId::from(FRAMEWORK);
    let info = v1::FrameworkInfo { id: Some((&id).into()), ..v1::FrameworkInfo::default() };
    registry.frameworks.insert(id, FrameworkRecord { info: Some(info), ..Default::default() });

    let settings =
        v1::master::NetworkSettings { range: format!("{FIRST_SUBNET}/8"), ..Default::default() };
    store(&mut registry, keys::NETWORK.to_owned(), Value::Network(settings));

    for number in (0..).take(agent_count) {
        let agent = AgentId::from(format!("agent-{number}"));
        let subnet = add_agent(&mut registry, &agent, number);
        add_task(&mut registry, &agent, subnet + 2);
    }
    registry
}

/// Returns the first address of the agent's subnet.
fn add_agent(registry: &mut Registry, id: &AgentId, number: u32) -> u32 {
    let address = FIRST_MACHINE.to_bits() + number;
    let hostname = Ipv4Addr::from_bits(address).to_string();
    let info =
        v1::AgentInfo { id: Some(id.into()), hostname: hostname.clone(), ..Default::default() };
    registry.agents.insert(id.clone(), AgentRecord { info: Some(info), ..Default::default() });

    let subnet = FIRST_SUBNET.to_bits() + (number << (32 - ClusterRange::SUBNET_PREFIX_LEN));
    let agent_id = id.to_string();
    let record = SubnetRecord { subnet, agent_id, hostname, address, ..Default::default() };
    store(registry, keys::subnet(subnet), Value::Subnet(record));
    subnet
}

fn add_task(registry: &mut Registry, agent: &AgentId, address: u32) {
    let framework = FrameworkId::from(FRAMEWORK);
    let task = TaskId::from(format!("task-of-{agent}"));
    let record = TaskAddressRecord {
        framework_id: FRAMEWORK.to_owned(),
        task_id: task.to_string(),
        role: ROLE.to_owned(),
        address,
        segments: Vec::new(),
    };
    store(registry, keys::task_address(&framework, &task), Value::TaskAddress(record));

    let placement = Placement {
        framework_id: FRAMEWORK.to_owned(),
        task_id: task.to_string(),
        agent_id: agent.to_string(),
        role: ROLE.to_owned(),
        ..Placement::default()
    };
    registry.placements.insert((framework, task), placement);
}

fn store(registry: &mut Registry, key: String, value: Value) {
    registry.state.insert(key.clone(), put(key, "", value));
}
