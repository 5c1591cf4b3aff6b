//! Validation of the COMMIT call, which places tasks on several agents atomically. The call names
//! no offers, so a framework can plan it from its offers or from AVAILABILITY.
//!
//! Bad input refuses the call. A lack of resources is not bad input, because the framework's view
//! is always slightly out of date: the allocator reports it as a conflict afterwards.

use std::collections::BTreeSet;

use bytes::Bytes;
use mezzo_master_allocator::{Conflict, Obstacle};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::call;
use mezzo_proto::v1::scheduler::event::commit_result::{self, conflict::Reason};
use mezzo_types::{AgentId, RESOURCES_MAX, Resources};
use prost::Message;

use super::accept::is_within_launch_work;
use super::availability::UnusedResources;
use super::launch::{EarlierLaunches, EncodedTasks, Launch, LaunchChecker, ValidLaunch, is_launch};
use super::{EVENT_BYTES, resources_for_framework};
use crate::frameworks::Framework;
use crate::refusal::{Refusal, RefusalKind, invalid, too_large};
use crate::size::{self, COMMAND_BYTES_MAX, tasks_of};
use crate::validation;

/// Maximum number of tasks in one commit. The master handles nothing else while it places them.
const TASKS_MAX: usize = 1000;
/// Upper bound on the encoded size of a placement without its role and resources: three ids and two
/// numbers.
const PLACEMENT_OVERHEAD_BYTES: usize = 1024;
/// Upper bound on the bytes that protobuf adds to each element of a list.
const ELEMENT_OVERHEAD_BYTES: usize = 6;

/// The valid launches of a commit on one agent.
pub(super) struct AgentPlan {
    pub(super) agent: AgentId,
    pub(super) launches: Vec<ValidLaunch>,
    /// The resources of the launches, with their allocation role. The sum ends with the first
    /// launch that does not fit, so that resources which do not exist cannot make it long.
    pub(super) demand: Resources,
}

/// Checks everything except the tasks themselves. Returns the commit's role.
pub(super) fn check_shape(framework: &Framework, commit: &call::Commit) -> Result<String, Refusal> {
    validation::id::check("commit.id", &commit.id)?;

    let tasks = operations(&commit.agents).flat_map(tasks_of).count();
    let is_invalid = |operation: &&v1::offer::Operation| {
        !is_launch(operation) || operation.id.is_some() || tasks_of(operation).next().is_none()
    };
    if let Some(operation) = operations(&commit.agents).find(is_invalid) {
        return Err(invalid_operation(operation));
    }
    if !(1..=TASKS_MAX).contains(&tasks) {
        return Err(invalid!(
            "the commit has {tasks} tasks: it must have between 1 and {TASKS_MAX}"
        ));
    }

    let mut seen = BTreeSet::new();
    for call::commit::Agent { agent_id, operations } in &commit.agents {
        validation::id::check("commit.agents.agent_id", &agent_id.value)?;
        if operations.is_empty() || !seen.insert(&agent_id.value) {
            return Err(invalid!(
                "commit.agents must list agent '{}' once, with at least one operation",
                agent_id.value
            ));
        }
    }

    let roles = framework.roles();
    let role = match &commit.role {
        Some(role) => roles.get(role),
        None if roles.len() == 1 => roles.first(),
        None => None,
    };
    role.cloned().ok_or_else(|| {
        invalid!("commit.role is '{}': it must be one of the framework's roles", commit.role())
    })
}

fn invalid_operation(operation: &v1::offer::Operation) -> Refusal {
    invalid!(
        "invalid {} operation: a commit takes only LAUNCH and LAUNCH_GROUP, with tasks and without \
         an id",
        operation.r#type().as_str_name()
    )
}

/// Reports an oversized launch as invalid, as ACCEPT does. For a commit, `TooLarge` means that it
/// should be split.
fn refuse_launch(refusal: Refusal) -> Refusal {
    match refusal.kind {
        RefusalKind::TooLarge => Refusal::invalid(refusal),
        _ => refusal,
    }
}

fn operations(agents: &[call::commit::Agent]) -> impl Iterator<Item = &v1::offer::Operation> {
    agents.iter().flat_map(|agent| &agent.operations)
}

/// Authorizes and validates all launches of a commit that has passed [`check_shape`].
pub(super) fn plan(
    checker: &LaunchChecker<'_>,
    unused: &UnusedResources<'_>,
    agents: Vec<call::commit::Agent>,
    task_infos: &[Bytes],
) -> Result<Vec<AgentPlan>, Refusal> {
    if !is_within_launch_work(&agents, checker.agents) {
        return Err(too_large!(
            "the commit's agents have too many reservations and volumes for this many tasks; use \
             smaller commits"
        ));
    }

    let mut encoded = EncodedTasks::new(task_infos, operations(&agents));
    let mut earlier = EarlierLaunches::default();
    let mut plans = Vec::new();
    for call::commit::Agent { agent_id, operations } in agents {
        let mut launches = Vec::new();
        for mut operation in operations {
            let taken = encoded.take_launches(&mut operation);
            if taken.is_empty() {
                return Err(invalid_operation(&operation));
            }
            launches.extend(taken);
        }

        let agent = AgentId::from(&agent_id);
        let usable = unused.usable(checker.framework.id(), &agent).allocate(checker.role);
        let plan = plan_agent(checker, agent, &usable, launches, &mut earlier);
        plans.push(plan.map_err(refuse_launch)?);
    }

    check_totals(checker, &plans)?;
    Ok(plans)
}

fn plan_agent(
    checker: &LaunchChecker<'_>,
    agent: AgentId,
    usable: &Resources,
    launches: Vec<Launch>,
    earlier: &mut EarlierLaunches,
) -> Result<AgentPlan, Refusal> {
    let mut plan = AgentPlan { agent, launches: Vec::new(), demand: Resources::new() };
    let mut has_fitted = true;
    for launch in launches {
        let available = usable.without(&plan.demand.non_shared());
        let (required, shortage) = match checker.check(&launch, &plan.agent, &available, earlier) {
            // Tell a shortage from bad input by checking again with ample resources.
            Err(shortage) if shortage.kind == RefusalKind::Invalid => {
                let requested = launch.requested();
                // Each task of a group scans these resources, and the work limit does not count
                // them.
                if requested.iter().count() > RESOURCES_MAX {
                    return Err(shortage);
                }
                let ample = available + requested.allocate(checker.role);
                (checker.check(&launch, &plan.agent, &ample, earlier)?, Some(shortage))
            }
            checked => (checked?, None),
        };

        if has_fitted {
            for resources in required.tasks.iter().chain(&required.executor) {
                plan.demand += resources;
            }
            has_fitted = shortage.is_none();
            // If the sum fits although a launch did not, two launches name the same port.
            if let Some(error) = shortage
                && usable.contains(&Resources::from_unsorted(plan.demand.iter()))
            {
                return Err(error);
            }
        }

        let valid = ValidLaunch { launch, required };
        checker.assume_recorded(&valid, &plan.agent, earlier);
        plan.launches.push(valid);
    }
    Ok(plan)
}

/// Checks the principal's memory budget, and that the placements fit into one command. The master's
/// shell would split a larger command, and a failover could then keep a part of the commit.
fn check_totals(checker: &LaunchChecker<'_>, plans: &[AgentPlan]) -> Result<(), Refusal> {
    let launches = || plans.iter().flat_map(|plan| &plan.launches);
    let tasks = launches().flat_map(|valid| &valid.launch.tasks);
    let executors = launches().filter_map(|valid| Some(valid.new_executor()?.0));
    checker
        .frameworks
        .check_task_budget(checker.framework.id(), checker.role, tasks, executors)
        .map_err(refuse_launch)?;

    let placement_bytes = |resources: &Resources| {
        PLACEMENT_OVERHEAD_BYTES + checker.role.len() + encoded_bytes(&resources.to_proto())
    };
    match launches().flat_map(|valid| &valid.required.tasks).map(placement_bytes).sum() {
        0..=COMMAND_BYTES_MAX => Ok(()),
        bytes => Err(too_large!(
            "the commit needs a record of {bytes} bytes, but the limit is {COMMAND_BYTES_MAX}; use \
             smaller commits"
        )),
    }
}

fn encoded_bytes(resources: &[v1::Resource]) -> usize {
    resources.iter().map(|resource| ELEMENT_OVERHEAD_BYTES + resource.encoded_len()).sum()
}

/// Converts conflicts for COMMIT_RESULT. A very large result omits `unused`, which the next
/// AVAILABILITY repeats.
pub(super) fn describe_conflicts(
    conflicts: Vec<(AgentId, Conflict)>,
    framework: &Framework,
    unused: &UnusedResources<'_>,
) -> Vec<commit_result::Conflict> {
    let mut bytes = 0;
    let describe = |(agent, conflict): (AgentId, Conflict)| {
        let reason = match conflict {
            Conflict::Unavailable | Conflict::Obstacle(Obstacle::Condition) => {
                Reason::AgentUnavailable
            }
            Conflict::Insufficient { .. } => Reason::InsufficientResources,
            Conflict::FairShare => Reason::FairShare,
            Conflict::Obstacle(Obstacle::Limit | Obstacle::Headroom) => Reason::Quota,
            Conflict::Obstacle(Obstacle::HeldBack) => Reason::HeldBack,
            Conflict::Obstacle(_) => Reason::Excluded,
        };

        let usable = if bytes < EVENT_BYTES {
            unused.usable(framework.id(), &agent)
        } else {
            Resources::new()
        };
        let unused = resources_for_framework(framework.info(), &usable);
        bytes += encoded_bytes(&unused);

        commit_result::Conflict {
            agent_id: (&agent).into(),
            reason: Some(reason as i32),
            unused,
            message: Some(size::shortened(&conflict.to_string())),
        }
    };
    conflicts.into_iter().map(describe).collect()
}
