//! Summarizes the answers of the leading master.

use mezzo_sdk::is_terminal;
use mezzo_sdk::v1::master::ListMastersResponse;
use mezzo_sdk::v1::master::response::{GetAgents, GetFrameworks, GetTasks};
use mezzo_sdk::v1::{Metric, Resource, TaskState};

use super::tally::Tally;
use crate::client::conditions::Conditions;
use crate::cluster::masters::master_state;
use crate::output::findings::{Check, Finding};
use crate::output::quantity;
use crate::task::list::{agent_state, all_tasks, amount, now_seconds};
use crate::task::waiting::WaitingTasks;

/// A week. Certificates with the default lifetime renew themselves earlier.
const EXPIRY_WARNING_S: f64 = 7.0 * 86_400.0;

pub(super) fn masters(list: &ListMastersResponse) -> Finding {
    let mut tally = Tally::new(&["silent"]);
    for master in &list.masters {
        if master.leads {
            tally.add(&format!("leading ({})", master.address), "");
        } else {
            tally.add(master_state(master), &master.address);
        }
    }

    let check = Check("masters");
    if list.masters.len() == 2 && !tally.has("silent") {
        return check.warning(
            tally.to_string(),
            "add a third master; the loss of either master would leave no leader",
        );
    }
    tally.finding(
        check,
        "run `mezzo doctor` on the silent masters; the cluster needs a majority of its masters",
    )
}

/// Reports the leader's disk. `metrics` is empty if the caller may not read them.
pub(super) fn storage(metrics: &[Metric]) -> Finding {
    let check = Check("storage");
    let is_set = |name| metrics.iter().any(|metric| metric.name == name && metric.value() > 0.0);
    if metrics.is_empty() {
        check.skipped("you may not read the metrics")
    } else if is_set("master/store_refusing") {
        check.error(
            "the leader refuses new tasks, because its disk is full",
            "free space in its work directory",
        )
    } else if is_set("master/store_slow") {
        check.warning(
            "the leader's disk is slow",
            "check that disk; `mezzo master hand-over` selects another leader",
        )
    } else {
        check.ok("the leader's disk accepts writes")
    }
}

/// Reports the leader's certificate, if it has one.
pub(super) fn certificate(metrics: &[Metric]) -> Option<Finding> {
    let expiry =
        metrics.iter().find(|metric| metric.name == "tls/certificate_expiry_timestamp_seconds")?;
    let remaining_s = expiry.value() - now_seconds();
    let message = format!("the leader's certificate expires in {}", quantity::age(remaining_s));
    Some(if remaining_s < EXPIRY_WARNING_S {
        Check("certificate").warning(message, "run `mezzo doctor` on the masters")
    } else {
        Check("certificate").ok(message)
    })
}

/// Sums the resources of the active agents, without revocable resources.
pub(super) fn resources(list: &GetAgents, conditions: &Conditions<'_>) -> Finding {
    let kinds = [
        ("cpus", "CPUs", 1.0),
        ("gpus", "GPUs", 1.0),
        ("mem", "GB memory", 1024.0),
        ("disk", "GB disk", 1024.0),
    ];

    let parts = kinds.into_iter().filter_map(|(name, unit, divisor)| {
        let of = |resources: &[Resource]| {
            quantity::scalar(&quantity::split_revocable(resources).0, name)
        };
        let active = list.agents.iter().filter(|agent| {
            agent_state(agent) == "active" && conditions.of_agent(&agent.agent_info).is_none()
        });
        let mut allocated = 0.0;
        let mut total = 0.0;
        for agent in active {
            allocated += of(&agent.allocated_resources);
            total += of(&agent.total_resources);
        }

        let rounded = |value: f64| amount((value / divisor * 10.0).round() / 10.0);
        (total > 0.0).then(|| format!("{} of {} {unit}", rounded(allocated), rounded(total)))
    });

    match Vec::from_iter(parts).join(", ") {
        text if text.is_empty() => Check("allocated").skipped("no resources"),
        text => Check("allocated").ok(text),
    }
}

/// Counts the frameworks. A disconnected framework is no fault, because `mezzo run --detach` leaves
/// such a framework.
pub(super) fn frameworks(list: &GetFrameworks) -> Finding {
    let connected = list.frameworks.iter().filter(|framework| framework.connected).count();
    Check("frameworks").ok(format!("{connected} of {} connected", list.frameworks.len()))
}

pub(super) fn tasks(
    list: &GetTasks,
    frameworks: &GetFrameworks,
    conditions: &Conditions<'_>,
) -> Finding {
    let mut tally = Tally::new(&["unhealthy", "unknown", "unreachable", "waiting"]);
    for task in all_tasks(list).filter(|task| !is_terminal(task.state())) {
        let is_unhealthy = task.statuses.last().is_some_and(|status| status.healthy == Some(false));
        let state = match task.state() {
            _ if conditions.silence_of_task(task).is_some() => "unknown".to_owned(),
            TaskState::TaskRunning if is_unhealthy => "unhealthy".to_owned(),
            state => state.as_str_name().trim_start_matches("TASK_").to_lowercase(),
        };
        tally.add(&state, &task.name);
    }

    for framework in frameworks.frameworks.iter().filter(|framework| framework.connected) {
        if let Some(waiting) = WaitingTasks::from_labels(&framework.framework_info) {
            tally.add_many("waiting", &framework.framework_info.name, waiting.count);
        }
    }

    let check = Check("tasks");
    match conditions.unlisted_tasks() {
        Some(unlisted) => {
            check.warning(format!("{tally}; {unlisted}"), "`mezzo agents` shows the silent agents")
        }
        None => tally.finding(check, "`mezzo ps` shows the reasons"),
    }
}
