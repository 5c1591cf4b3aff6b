//! Validation of the DEMAND call.

use std::time::Duration;

use mezzo_master_allocator::{Constraints, DEMANDS_MAX, Demand, ExpressionMemory};
use mezzo_proto::v1::scheduler::{self, call};
use mezzo_types::{AgentId, Labels, Quantities, Ranges, ResourceName, Scalar};
use prost::Message;

use super::offer_preferences::{CONSTRAINTS_MAX, role_constraints};
use crate::refusal::{Refusal, invalid};

/// Maximum number of particular ports in a demand.
const PORTS_MAX: usize = 64;

/// Maximum number of excluded agents in a demand. A task that must avoid more agents needs a
/// constraint.
const EXCLUDED_AGENTS_MAX: usize = 1024;

/// Maximum number of resource names, of accepted roles and of labels in a demand. Each is compared
/// with the resources of every agent that the demand examines.
const ENTRIES_MAX: usize = 64;

/// Maximum size of the call, which is enough for the excluded agents of all its demands.
const BYTES_MAX: usize = 4 << 20;

/// Parses the demands of one role.
///
/// # Errors
/// Returns the first invalid field.
pub(crate) fn demands(call: &call::Demands) -> Result<Vec<Demand>, Refusal> {
    check_count("demand", ".demands", call.demands.len(), "entries", DEMANDS_MAX)?;
    check_count("demand", "", call.encoded_len(), "bytes", BYTES_MAX)?;
    let constraints = call.demands.iter().flat_map(|demand| &demand.constraints);
    let groups = constraints.flat_map(|constraints| &constraints.groups);
    let count = groups.map(|group| group.attribute_constraints.len()).sum();
    check_count("demand", "", count, "constraints", CONSTRAINTS_MAX)?;

    let mut memory = ExpressionMemory::default();
    let mut demands = Vec::new();
    for (index, message) in call.demands.iter().enumerate() {
        demands.push(demand(format!("demand.demands[{index}]"), message, &mut memory)?);
    }
    Ok(demands)
}

fn demand(
    field: String,
    message: &scheduler::Demand,
    memory: &mut ExpressionMemory,
) -> Result<Demand, Refusal> {
    let labels = message.reservation_labels.as_ref().map(|labels| &labels.labels);
    for (list, count, max) in [
        (".quantities", message.quantities.len(), ENTRIES_MAX),
        (".ports", message.ports.len(), PORTS_MAX),
        (".excluded_agent_ids", message.excluded_agent_ids.len(), EXCLUDED_AGENTS_MAX),
        (".accepted_roles", message.accepted_roles.len(), ENTRIES_MAX),
        (".reservation_labels", labels.map_or(0, Vec::len), ENTRIES_MAX),
    ] {
        check_count(&field, list, count, "entries", max)?;
    }

    let mut quantities = quantities(&field, message)?;
    let port_count = quantities.get(&ResourceName::PORTS);
    let ports = ports(&field, &message.ports)?;
    if quantities.is_empty() && ports.is_empty() {
        return Err(invalid!(
            "{field} asks for no resources: set a positive amount in 'quantities', or set 'ports'"
        ));
    }
    quantities.subtract(&ResourceName::PORTS, port_count);

    if message.max_offers == Some(0) {
        return Err(invalid!("invalid {field}.max_offers 0: must be positive or unset"));
    }

    let maintenance_margin = match message.maintenance_margin_seconds {
        Some(value) if value.is_nan() || value < 0.0 => {
            return Err(invalid!(
                "invalid {field}.maintenance_margin_seconds {value}: must be zero or positive"
            ));
        }
        Some(value) => Some(Duration::try_from_secs_f64(value).unwrap_or(Duration::MAX)),
        None => None,
    };

    Ok(Demand {
        quantities,
        port_count: port_count.to_f64().ceil() as u64,
        ports,
        constraints: constraints(&field, message, memory)?,
        agent: message.agent_id.as_ref().map(AgentId::from),
        excluded_agents: message.excluded_agent_ids.iter().map(AgentId::from).collect(),
        accepted_roles: message.accepted_roles.iter().cloned().collect(),
        reservation_labels: labels.map(|labels| {
            Labels::new(labels.iter().map(|label| (label.key.clone(), label.value.clone())))
        }),
        maintenance_margin,
        local_region_only: message.local_region_only(),
        revocable: message.revocable(),
        preempt: message.preempt(),
        max_offers: message.max_offers,
    })
}

fn quantities(field: &str, message: &scheduler::Demand) -> Result<Quantities, Refusal> {
    let mut quantities = Quantities::new();
    for (name, amount) in &message.quantities {
        let value = amount.value;
        match Scalar::from_f64(value) {
            Ok(amount) if value >= 0.0 => {
                quantities.add(&ResourceName::from(name.as_str()), amount);
            }
            _ => {
                let name = crate::size::shortened(name);
                return Err(invalid!(
                    "invalid amount {value} for resource '{name}' in {field}.quantities: must be \
                     between 0 and 10^12"
                ));
            }
        }
    }
    Ok(quantities)
}

fn ports(field: &str, numbers: &[u32]) -> Result<Ranges, Refusal> {
    let mut ports = Ranges::new();
    for &port in numbers {
        if port == 0 || port > u32::from(u16::MAX) {
            return Err(invalid!(
                "invalid port {port} in {field}.ports: must be between 1 and 65535"
            ));
        }
        ports.add(&Ranges::single(port.into()));
    }
    Ok(ports)
}

fn constraints(
    field: &str,
    message: &scheduler::Demand,
    memory: &mut ExpressionMemory,
) -> Result<Option<Constraints>, Refusal> {
    let Some(constraints) = &message.constraints else { return Ok(None) };
    role_constraints(&format!("{field}.constraints"), constraints, memory).map(Some)
}

fn check_count(
    message: &str,
    list: &str,
    count: usize,
    unit: &str,
    max: usize,
) -> Result<(), Refusal> {
    if count > max {
        return Err(invalid!("{message}{list} has {count} {unit}: it may have at most {max}"));
    }
    Ok(())
}
