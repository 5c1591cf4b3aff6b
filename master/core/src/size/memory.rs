//! Estimates of the memory that agents, roles and tasks count against the budget of their
//! principal.

use mezzo_proto::{memory_of, v1};

use super::calls::value_count;
use super::resources::resource_bytes;
use super::tasks::description_bytes;

/// Fixed memory overhead of an agent, excluding its AgentInfo, reservations and volumes.
const AGENT_BYTES: usize = 10 << 10;

/// Memory that one resource of an agent takes in addition to its encoded size, which can be as
/// small as 20 bytes. It covers the copies in the allocator and in the API view (the copy of the
/// state that serves reads).
const RESOURCE_BYTES: usize = 800;

/// Memory overhead of one range or set item.
const VALUE_BYTES: usize = 200;

/// Returns the number of bytes that an agent counts against the memory budget of its principal.
pub(crate) fn of_agent(info: &v1::AgentInfo, total_resources: &[v1::Resource]) -> usize {
    let memory = |resource: &v1::Resource| {
        RESOURCE_BYTES + VALUE_BYTES * value_count(resource) + resource_bytes(resource)
    };
    // A registration lists the same resources twice: as configured, and as the total after
    // operations. Count only the larger list.
    let configured: usize = info.resources.iter().map(memory).sum();
    let total: usize = total_resources.iter().map(memory).sum();
    AGENT_BYTES + memory_of(info) + configured.max(total)
}

/// Memory that the allocator needs for each level of a role, in bytes. The role `eng/web` has two
/// levels.
const ROLE_BYTES: usize = 1 << 10;

/// Allowance for the memory of a role: a task or executor is charged only for the part above this
/// value. A role with three short levels, such as `eng/web/prod`, stays below it.
const UNCHARGED_ROLE_BYTES: usize = 4 << 10;

/// Returns the memory that the allocator needs for a role, in bytes. The allocator keeps an entry
/// for each level of the role (`eng` and `eng/web`), and each entry stores the name twice.
pub(crate) fn of_role(role: &str) -> usize {
    role.split('/').count() * (ROLE_BYTES + 2 * role.len())
}

/// Returns the number of bytes that a task or executor is charged for its role. The allocator keeps
/// the role while the task or executor holds resources, even if no framework is subscribed to the
/// role.
pub(crate) fn of_held_role(role: &str) -> usize {
    of_role(role).saturating_sub(UNCHARGED_ROLE_BYTES)
}

/// Fixed memory overhead of a task: its record, its entries in the indexes, and its first status.
const TASK_RECORD_BYTES: usize = 640;

/// Returns the number of bytes that a task counts against the memory budget of its principal. Large
/// status updates are charged separately.
pub(crate) fn of_task(task: &v1::TaskInfo) -> usize {
    TASK_RECORD_BYTES + 2 * task.task_id.value.len() + description_bytes(task)
}
