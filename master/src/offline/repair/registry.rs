//! Drops invalid registry records and reports the consequences for tasks and frameworks.
//!
//! A lost agent or task is restored when the agent reconnects, and a lost framework when it
//! subscribes with its id.

use std::collections::BTreeSet;

use mezzo_clock::Clock;
use mezzo_proto::storage::v1::{
    AgentRecord, Counters, FrameworkRecord, Placement, PutMaintenance, agent_record,
    framework_record,
};
use mezzo_store::{FamilyContents, RepairReport};
use prost::Message;

use crate::offline::fresh_ids::FreshIds;
use crate::registry::keys;
use crate::registry::store::{
    AGENTS, COUNTERS_KEY, FRAMEWORKS, MAINTENANCE_KEY, MASTERS, OPERATIONS, PLACEMENTS, QUOTAS,
    STATE, WEIGHTS,
};

/// If the counters from which new ids are assigned are lost, they restart this far above the
/// highest id in the remaining records. The gap avoids reusing an id whose record was lost too.
const IDS_SKIPPED: u64 = 1000;

pub(super) fn repair_registry(
    agents: &mut FamilyContents,
    frameworks: &mut FamilyContents,
    placements: &mut FamilyContents,
    masters: &FamilyContents,
    meta: &mut FamilyContents,
    report: &mut RepairReport,
) {
    if drop_invalid(agents, AGENTS, report) {
        report.consequences.push(
            "an agent whose record is lost registers again and keeps its tasks; if the agent \
             never returns, frameworks are not notified"
                .to_owned(),
        );
    }
    if drop_invalid(frameworks, FRAMEWORKS, report) {
        report.consequences.push(
            "a framework whose record is lost can subscribe again with its id; until then the \
             master does not know its tasks"
                .to_owned(),
        );
    }

    let mut placements_lost = drop_invalid(placements, PLACEMENTS, report);
    // Drop the tasks whose agent or framework is missing or removed. The master would ignore their
    // records and never delete them.
    let agents_left = non_gone_agent_ids(agents);
    let frameworks_left = active_framework_ids(frameworks);
    placements.retain(|key, value| {
        let is_valid = Placement::decode(value.as_slice()).is_ok_and(|placement| {
            agents_left.contains(placement.agent_id.as_bytes())
                && frameworks_left.contains(placement.framework_id.as_bytes())
        });
        if !is_valid {
            let task_name = keys::name(PLACEMENTS, key);
            report.lost.push(format!("{task_name}, because its agent or framework is missing"));
            placements_lost = true;
        }
        is_valid
    });
    if placements_lost {
        report.consequences.push(
            "agents report running tasks again; frameworks learn about other lost tasks when \
             they reconcile"
                .to_owned(),
        );
    }

    let counters = meta.get(COUNTERS_KEY).map(|value| Counters::decode(value.as_slice()));
    if matches!(&counters, Some(Ok(counters)) if !counters.cluster_id.is_empty()) {
        return;
    }

    let had_counters = counters.is_some();
    meta.remove(COUNTERS_KEY);
    if let Some(counters) = reconstruct_counters(agents, frameworks, masters) {
        report.lost.push(format!(
            "the id counters; new ids in cluster '{}' will start far above the highest known id",
            counters.cluster_id
        ));
        meta.insert(COUNTERS_KEY.to_vec(), counters.encode_to_vec());
    } else if had_counters {
        report.lost.push("the cluster id".to_owned());
        report.consequences.push(
            "the master will create a new cluster, which the agents of the old cluster will \
             refuse to join"
                .to_owned(),
        );
    }
}

/// Repairs pending operations, weights, quotas and the maintenance schedule.
pub(super) fn repair_operations_and_settings(
    operations: &mut FamilyContents,
    weights: &mut FamilyContents,
    quotas: &mut FamilyContents,
    meta: &mut FamilyContents,
    report: &mut RepairReport,
) {
    if drop_invalid(operations, OPERATIONS, report) {
        report.consequences.push(
            "agents report the resources that result from lost operations; frameworks are not \
             notified"
                .to_owned(),
        );
    }

    let weights_lost = drop_invalid(weights, WEIGHTS, report);
    let quotas_lost = drop_invalid(quotas, QUOTAS, report);
    let schedule = meta.get(MAINTENANCE_KEY);
    let schedule_lost =
        schedule.is_some_and(|value| PutMaintenance::decode(value.as_slice()).is_err());
    if schedule_lost {
        meta.remove(MAINTENANCE_KEY);
        report.lost.push("the maintenance schedule".to_owned());
    }

    if weights_lost || quotas_lost || schedule_lost {
        report.consequences.push(
            "an operator must set the lost weights, quotas or maintenance schedule again"
                .to_owned(),
        );
    }
}

/// Drops the invalid records from the registry's list of masters, and adds the consequences to
/// `report`.
pub(super) fn repair_masters(masters: &mut FamilyContents, report: &mut RepairReport) {
    if drop_invalid(masters, MASTERS, report) {
        report.consequences.push(
            "a master whose record is lost is still a member of the raft group; use `mezzo \
             masters` to see which masters must be added again"
                .to_owned(),
        );
    }
}

/// Drops invalid records from the state of frameworks. If the store has lost anything, also voids
/// the leases, so that schedulers read their state again.
pub(super) fn repair_framework_state(
    state: &mut FamilyContents,
    meta: &mut FamilyContents,
    report: &mut RepairReport,
) {
    if drop_invalid(state, STATE, report) {
        report
            .consequences
            .push("frameworks lose stored keys, such as the definitions of apps".to_owned());
    }

    if !report.is_intact()
        && let Some(value) = meta.get_mut(COUNTERS_KEY)
        && let Ok(mut counters) = Counters::decode(value.as_slice())
    {
        FreshIds::at(Clock::start().now()).skip_revisions(&mut counters);
        *value = counters.encode_to_vec();
    }
}

/// Keeps the records that decode and match their keys. Returns whether any record was dropped.
fn drop_invalid(records: &mut FamilyContents, family: &str, report: &mut RepairReport) -> bool {
    let before = records.len();
    records.retain(|key, value| {
        let is_valid = keys::derive_key(family, value).as_ref() == Some(key);
        if !is_valid {
            report.lost.push(keys::name(family, key));
        }
        is_valid
    });
    records.len() < before
}

/// Returns the ids of the agents that are not marked gone, and so may have tasks.
fn non_gone_agent_ids(agents: &FamilyContents) -> BTreeSet<&[u8]> {
    let is_gone = |value: &Vec<u8>| {
        let record = AgentRecord::decode(value.as_slice());
        record.is_ok_and(|record| record.state() == agent_record::State::Gone)
    };
    agents.iter().filter(|(_, value)| !is_gone(value)).map(|(key, _)| key.as_slice()).collect()
}

/// Returns the ids of the frameworks that are not completed, and so may have tasks.
fn active_framework_ids(frameworks: &FamilyContents) -> BTreeSet<&[u8]> {
    let is_completed = |value: &Vec<u8>| {
        let record = FrameworkRecord::decode(value.as_slice());
        record.is_ok_and(|record| record.state() == framework_record::State::Completed)
    };
    frameworks
        .iter()
        .filter(|(_, value)| !is_completed(value))
        .map(|(key, _)| key.as_slice())
        .collect()
}

/// Reconstructs the counters from existing ids: `<cluster>-S<number>` for agents,
/// `<cluster>-<number>` for frameworks.
fn reconstruct_counters(
    agents: &FamilyContents,
    frameworks: &FamilyContents,
    masters: &FamilyContents,
) -> Option<Counters> {
    let mut counters = Counters::default();
    for key in agents.keys() {
        let Some((cluster, number)) = std::str::from_utf8(key).ok()?.rsplit_once("-S") else {
            continue;
        };
        let Ok(number) = number.parse::<u64>() else { continue };
        counters.cluster_id = cluster.to_owned();
        counters.next_agent = counters.next_agent.max(number);
    }

    for key in frameworks.keys() {
        let Some((cluster, number)) = std::str::from_utf8(key).ok()?.rsplit_once('-') else {
            continue;
        };
        let Ok(number) = number.parse::<u64>() else { continue };
        if counters.cluster_id.is_empty() {
            counters.cluster_id = cluster.to_owned();
        }
        counters.next_framework = counters.next_framework.max(number);
    }

    let numbers = masters.keys().filter_map(|key| key.as_slice().try_into().ok());
    counters.next_master = numbers.map(u64::from_be_bytes).max().unwrap_or_default();
    counters.next_agent += IDS_SKIPPED;
    counters.next_framework += IDS_SKIPPED;
    (!counters.cluster_id.is_empty()).then_some(counters)
}
