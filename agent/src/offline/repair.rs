//! `mezzo agent repair`: rebuilds a damaged store.
//!
//! Records that cannot be decoded or do not match their key are dropped. Missing data is
//! reconstructed from other records where possible, so that the agent keeps its id.

use std::path::Path;

use mezzo_agent_core::DescriptionKey;
use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_proto::storage::v1::{
    AgentIdentity, CompletedTaskRecord, ContainerRecord, DescriptionRecord, ExecutorRecord,
    LastLaunch, OperationRecord, ResourcesRecord, TaskRecord, UpdateRecord,
};
use mezzo_proto::v1;
use mezzo_store::{FamilyContents, RepairReport, Salvage, SalvageError};
use prost::Message;

use crate::checkpoint::{
    AGENT, COMPLETED, CONTAINERS, DESCRIPTIONS, EXECUTORS, IDENTITY, LAST_LAUNCH, OPERATIONS,
    RESOURCES, TASKS, UPDATES, completed_key, description_key, executor_key, key_of_update, layout,
    record_name, store_path, task_key,
};

const FAMILIES: [&str; 7] =
    [AGENT, TASKS, CONTAINERS, OPERATIONS, EXECUTORS, UPDATES, DESCRIPTIONS];

/// Checks the records in `work_dir`, whose agent must be stopped. If `replace` is set and there is
/// damage, replaces the store with the salvaged records.
///
/// # Errors
/// Fails without changing anything if the store is missing or in use, or the new store cannot be
/// written.
pub fn repair(work_dir: &Path, replace: bool) -> Result<RepairReport, SalvageError> {
    let dir = store_path(work_dir);
    let mut salvage = Salvage::read(&dir, &layout())?;
    let mut report = RepairReport {
        damage: salvage.damage().to_vec(),
        dir: dir.clone(),
        ..RepairReport::default()
    };

    let mut salvaged =
        FAMILIES.map(|family| salvage.family(family).map(std::mem::take).unwrap_or_default());
    repair_records(&mut salvaged, &mut report);
    for (family, records) in FAMILIES.into_iter().zip(salvaged) {
        if let Some(slot) = salvage.family(family) {
            *slot = records;
        }
    }

    if replace && !report.is_intact() {
        report.replaced = Some(salvage.replace(&dir, &layout())?);
    }
    Ok(report)
}

/// Repairs the records that were salvaged from each column family: drops invalid records, and
/// reconstructs missing data from other records. Adds each loss to `report`.
fn repair_records(families: &mut [FamilyContents; 7], report: &mut RepairReport) {
    drop_invalid_records(families, report);

    let [agent, tasks, containers, _, executors, ..] = families;
    let last_launch = repair_last_launch(agent, tasks, report);
    repair_identity(agent, tasks, containers, &last_launch, report);

    report.kept = vec![
        ("tasks", tasks.len()),
        ("containers", containers.len()),
        ("executors", executors.len()),
    ];
}

/// Drops the records that cannot be decoded, or that do not match their keys.
fn drop_invalid_records(families: &mut [FamilyContents; 7], report: &mut RepairReport) {
    let [agent, tasks, containers, operations, executors, updates, descriptions] = families;

    let unreadable = |value: &Vec<u8>| ResourcesRecord::decode(value.as_slice()).is_err();
    if agent.get(RESOURCES).is_some_and(unreadable) {
        agent.remove(RESOURCES);
        report.lost.push("the record of the agent's reservations and volumes".to_owned());
        report.consequences.push(
            "the agent loses its reservations and volumes; the data stays under `volumes` in the work \
             directory for manual recovery"
                .to_owned(),
        );
    }

    retain_valid(operations, OPERATIONS, report, |key, value| {
        let record = OperationRecord::decode(value).ok()?;
        (*record.operation_uuid == *key).then_some(())
    });
    let lost_tasks = retain_valid(tasks, TASKS, report, |key, value| {
        let record = TaskRecord::decode(value).ok()?;
        let framework = record.framework_info.as_ref()?.id.as_ref()?;
        let task = v1::TaskInfo::decode(record.task_info.as_ref()).ok()?.task_id;
        (task_key(&framework.into(), &(&task).into()) == key).then_some(())
    });
    retain_valid(containers, CONTAINERS, report, |key, value| {
        let record = ContainerRecord::decode(value).ok()?;
        (record.container_id.as_bytes() == key).then_some(())
    });
    let lost_executors = retain_valid(executors, EXECUTORS, report, |key, value| {
        let record = ExecutorRecord::decode(value).ok()?;
        let framework = record.framework_info.as_ref()?.id.as_ref()?;
        let executor = record.executor_info.as_ref()?.executor_id.clone();
        (executor_key(&framework.into(), &executor.into()) == key).then_some(())
    });
    retain_valid(updates, UPDATES, report, |key, value| {
        let record = UpdateRecord::decode(value).ok()?;
        (key_of_update(&record) == key).then_some(())
    });
    retain_valid(descriptions, DESCRIPTIONS, report, |key, value| {
        let record = DescriptionRecord::decode(value).ok()?;
        (description_key(&DescriptionKey::of(&record)) == key).then_some(())
    });
    retain_valid(agent, AGENT, report, |key, value| {
        let is_valid = !key.starts_with(COMPLETED)
            || completed_key(CompletedTaskRecord::decode(value).ok()?.number) == key;
        is_valid.then_some(())
    });

    if lost_executors > 0 {
        report.consequences.push(
            "tasks whose executor record is lost will fail (TASK_FAILED), and the agent will kill \
             their remaining processes"
                .to_owned(),
        );
    }
    if lost_tasks > 0 {
        report.consequences.push(
            "the master reports lost tasks to their frameworks (TASK_GONE or TASK_LOST), and the agent kills \
             their remaining processes"
                .to_owned(),
        );
    }
}

/// Returns the position of the last launch, or the default if its record is lost.
fn repair_last_launch(
    agent: &mut FamilyContents,
    tasks: &FamilyContents,
    report: &mut RepairReport,
) -> LaunchPosition {
    let found = agent.get(LAST_LAUNCH).map(|value| LastLaunch::decode(value.as_slice()));
    if let Some(Ok(last)) = found {
        return last.position.unwrap_or_default();
    }

    agent.remove(LAST_LAUNCH);
    if found.is_some() || !tasks.is_empty() {
        report
            .lost
            .push("the sequence number of the last launch received from the master".to_owned());
        report
            .consequences
            .push("the master may report that lost tasks never ran (TASK_DROPPED)".to_owned());
    }
    LaunchPosition::default()
}

/// Reconstructs a lost identity from the other records, if that is possible.
fn repair_identity(
    agent: &mut FamilyContents,
    tasks: &FamilyContents,
    containers: &FamilyContents,
    last_launch: &LaunchPosition,
    report: &mut RepairReport,
) {
    let found = agent.get(IDENTITY).map(|value| AgentIdentity::decode(value.as_slice()));
    if let Some(Ok(identity)) = &found
        && identity.info.as_ref().is_some_and(|info| info.id.is_some())
    {
        return;
    }

    agent.remove(IDENTITY);
    if let Some(identity) = reconstruct_identity(tasks, containers, last_launch) {
        let id = identity.info.as_ref().and_then(|info| info.id.clone()).unwrap_or_default();
        agent.insert(IDENTITY.to_vec(), identity.encode_to_vec());
        report.lost.push(format!(
            "the agent's identity, except its id '{}', which was recovered from its tasks",
            id.value
        ));
    } else if found.is_some() || !tasks.is_empty() {
        report.lost.push("the agent's identity".to_owned());
        report.consequences.push(
            "the agent joins with a new id and kills its remaining tasks; the master waits for the \
             old id and then reports those tasks as unreachable"
                .to_owned(),
        );
    }
}

/// Removes the records for which `check` returns `None`, and lists them as lost in `report`.
/// Returns their number.
fn retain_valid(
    records: &mut FamilyContents,
    family: &str,
    report: &mut RepairReport,
    check: impl Fn(&[u8], &[u8]) -> Option<()>,
) -> usize {
    let count_before = records.len();
    records.retain(|key, value| {
        let is_valid = check(key, value).is_some();
        if !is_valid {
            report.lost.push(format!("the record {}", record_name(family, key)));
        }
        is_valid
    });
    count_before - records.len()
}

/// Reconstructs the agent's identity: the id from a task record, and the boot id from a container
/// record.
fn reconstruct_identity(
    tasks: &FamilyContents,
    containers: &FamilyContents,
    last_launch: &LaunchPosition,
) -> Option<AgentIdentity> {
    let mut records = tasks.values().filter_map(|value| TaskRecord::decode(value.as_slice()).ok());
    let id = records.find_map(|record| {
        record.latest.and_then(|latest| latest.agent_id).or_else(|| {
            let info = v1::TaskInfo::decode(record.task_info.as_ref()).ok()?;
            Some(info.agent_id)
        })
    })?;

    let mut container_records =
        containers.values().filter_map(|value| ContainerRecord::decode(value.as_slice()).ok());
    let info = v1::AgentInfo { id: Some(id), ..v1::AgentInfo::default() };
    Some(AgentIdentity {
        info: Some(info),
        boot_id: container_records.next().map(|record| record.boot_id).unwrap_or_default(),
        highest_term: last_launch.term,
        explicit: None,
        moved_ms: 0,
    })
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::task_record;
    use mezzo_store::{Batch, Store};

    use super::*;

    fn task(id: &str, container: &str) -> TaskRecord {
        let info = v1::TaskInfo {
            task_id: v1::TaskId { value: id.to_owned() },
            agent_id: v1::AgentId { value: "c-S7".to_owned() },
            ..v1::TaskInfo::default()
        };
        let framework = v1::FrameworkInfo {
            id: Some(v1::FrameworkId { value: "f".to_owned() }),
            ..v1::FrameworkInfo::default()
        };
        TaskRecord {
            framework_info: Some(framework),
            task_info: info.encode_to_vec().into(),
            container_id: container.to_owned(),
            phase: task_record::Phase::Running as i32,
            ..TaskRecord::default()
        }
    }

    fn write_to_store(work_dir: &Path, batch: Batch) {
        let store = Store::open(store_path(work_dir), &layout()).expect("opens");
        store.write_and_sync(batch).expect("writes");
    }

    #[test]
    fn does_not_change_undamaged_store() {
        let work = tempfile::tempdir().expect("a directory");
        assert!(matches!(repair(work.path(), true), Err(SalvageError::NoStore { .. })));

        write_to_store(
            work.path(),
            Batch::new().put(TASKS, &b"f\0t"[..], task("t", "1").encode_to_vec()),
        );
        // The store has a task record, but lacks the records of the agent's identity and of its
        // last launch. An intact store with tasks always has those two records, so the repair
        // reports both as lost.
        let first = repair(work.path(), true).expect("repairs");
        assert_eq!(first.lost.len(), 2, "{first}");

        let second = repair(work.path(), true).expect("the repair should succeed");
        assert_eq!(second.kept, [("tasks", 1), ("containers", 0), ("executors", 0)]);
        assert!(second.replaced.is_none() || !second.is_intact(), "{second}");
    }

    #[test]
    fn consequences_do_not_depend_on_the_ids_of_lost_records() {
        let work = tempfile::tempdir().expect("a directory");
        write_to_store(
            work.path(),
            Batch::new().put(UPDATES, &b"f\0tasks-of-executors"[..], &b"\xff"[..]),
        );
        let report = repair(work.path(), false).expect("the repair should succeed");
        assert_eq!((report.lost.len(), report.consequences.len()), (1, 0), "{report}");
    }

    #[test]
    fn drops_invalid_records_and_keeps_agent_id() {
        let work = tempfile::tempdir().expect("a directory");
        let launch = LastLaunch { position: Some(LaunchPosition { term: 5, sequence: 2 }) };
        let container = ContainerRecord {
            container_id: "1".to_owned(),
            boot_id: "boot".to_owned(),
            ..ContainerRecord::default()
        };

        let batch = Batch::new()
            .put(AGENT, IDENTITY, &b"\xff\xff"[..])
            .put(AGENT, LAST_LAUNCH, launch.encode_to_vec())
            .put(TASKS, &b"f\0good"[..], task("good", "1").encode_to_vec())
            .put(TASKS, &b"f\0bad"[..], &b"\xff\xff"[..])
            .put(TASKS, &b"f\0other"[..], task("stranger", "2").encode_to_vec())
            .put(CONTAINERS, &b"1"[..], container.encode_to_vec());
        write_to_store(work.path(), batch);

        let dry_run = repair(work.path(), false).expect("the repair should succeed");
        assert!(dry_run.replaced.is_none());

        let report = repair(work.path(), true).expect("repairs");
        assert_eq!(report.lost, dry_run.lost);
        let text = report.to_string();
        for part in ["tasks/f/bad", "tasks/f/other", "'c-S7'", "TASK_GONE", "1 tasks, 1 containers"]
        {
            assert!(text.contains(part), "{part} is missing in: {text}");
        }
        assert!(report.replaced.is_some_and(|backup| backup.is_dir()));

        let store = Store::open(store_path(work.path()), &layout()).expect("opens");
        let identity =
            store.get(AGENT, IDENTITY).expect("reads").expect("the identity should exist");
        let identity = AgentIdentity::decode(identity.as_slice()).expect("decodes");
        assert_eq!((identity.highest_term, identity.boot_id.as_str()), (5, "boot"));
        assert_eq!(store.scan(TASKS, []).count(), 1);
    }
}
