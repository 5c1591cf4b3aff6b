//! Human-readable formatting of log entries.

use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{CommandBatch, agent_record, framework_record};
use mezzo_replicated_log::{Content, MembershipChange, RetainedEntry};
use prost::Message;
use serde::Serialize;

/// Maximum number of ids that `mezzo log inspect` shows per command. For the remaining ids, it
/// shows only their number.
const IDS_MAX: usize = 8;

/// A log entry as `mezzo log inspect` shows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EntryLine {
    pub index: u64,
    pub term: u64,
    /// True if the entry has been applied to the registry.
    pub applied: bool,
    /// The entry's commands, separated by `; `. Each is shown as its name and the ids of the
    /// objects that it changes.
    pub what: String,
}

impl EntryLine {
    pub(crate) fn of(entry: &RetainedEntry, applied_index: u64) -> Self {
        let what = match &entry.content {
            Content::Payload(payload) => match commands(payload) {
                Ok(commands) => commands.join("; "),
                Err(error) => format!("the entry cannot be decoded: {error}"),
            },
            Content::Change(MembershipChange::AddLearner(id)) => {
                format!("master {id} joins as a non-voting member")
            }
            Content::Change(MembershipChange::Promote(id)) => {
                format!("master {id} becomes a voting member")
            }
            Content::Change(MembershipChange::Remove(id)) => format!("master {id} is removed"),
            Content::Group(id) => format!("the raft group gets the id {id}"),
            Content::Empty => "a new leader begins its term".to_owned(),
        };
        Self { index: entry.index, term: entry.term, applied: entry.index <= applied_index, what }
    }
}

/// Describes each command of an entry.
///
/// # Errors
/// The payload is not a `CommandBatch`.
pub(crate) fn commands(payload: &[u8]) -> Result<Vec<String>, prost::DecodeError> {
    let batch = CommandBatch::decode(payload)?;
    let describe_command = |kind: Option<&Kind>| match kind {
        Some(kind) => describe(kind),
        None => "unknown command, probably from a newer release".to_owned(),
    };
    Ok(batch.commands.iter().map(|command| describe_command(command.command.as_ref())).collect())
}

fn describe(kind: &Kind) -> String {
    match kind {
        Kind::PutAgent(put) => {
            let agent = put.agent.as_ref();
            let id = agent.and_then(|agent| agent.info.as_ref()?.id.as_ref());
            let state = agent.map_or("", |agent| match agent.state() {
                agent_record::State::Admitted => "admitted",
                agent_record::State::Unreachable => "unreachable",
                agent_record::State::Gone => "gone",
            });
            format_ids("put agent", id.map(|id| format!("{} ({state})", id.value)))
        }
        Kind::RemoveAgent(remove) => format_ids("remove agent", [&remove.agent_id]),
        Kind::PutFramework(put) => {
            let framework = put.framework.as_ref();
            let id = framework.and_then(|framework| framework.info.as_ref()?.id.as_ref());
            let state = framework.map_or("", |framework| match framework.state() {
                framework_record::State::Active => "active",
                framework_record::State::Completed => "completed",
            });
            format_ids("put framework", id.map(|id| format!("{} ({state})", id.value)))
        }
        Kind::RemoveFramework(remove) => format_ids("remove framework", [&remove.framework_id]),
        Kind::PlaceTasks(place) => format_ids(
            "place tasks",
            place
                .placements
                .iter()
                .map(|p| format!("{}/{} on {}", p.framework_id, p.task_id, p.agent_id)),
        ),
        Kind::ForgetTasks(forget) => format_ids(
            "forget tasks",
            forget.tasks.iter().map(|task| format!("{}/{}", task.framework_id, task.task_id)),
        ),
        Kind::PutCounters(put) => {
            let counters = put.counters.clone().unwrap_or_default();
            format!(
                "put counters of {}: agents {}, frameworks {}, masters {}",
                counters.cluster_id,
                counters.next_agent,
                counters.next_framework,
                counters.next_master
            )
        }
        Kind::PutOperations(put) => format_ids(
            "put operations",
            put.operations
                .iter()
                .map(|o| format!("{} on {}", hex::encode(&o.operation_uuid), o.agent_id)),
        ),
        Kind::ForgetOperations(forget) => {
            format_ids("forget operations", forget.operation_uuids.iter().map(hex::encode))
        }
        Kind::PutWeights(put) => format_ids(
            "put weights",
            put.weights
                .iter()
                .map(|w| format!("{}={}", w.role.as_deref().unwrap_or("*"), w.weight)),
        ),
        Kind::PutQuotas(put) => {
            format_ids("put quotas", put.quotas.iter().map(|quota| &quota.role))
        }
        Kind::PutMaintenance(put) => {
            let windows = put.schedule.as_ref().map_or(0, |schedule| schedule.windows.len());
            format!("put maintenance: {windows} windows, {} machines not up", put.machines.len())
        }
        Kind::PutMasters(put) => format_ids(
            "put masters",
            put.masters.iter().map(|master| format!("{} at {}", master.node_id, master.address)),
        ),
        Kind::RemoveMaster(remove) => format_ids("remove master", [remove.node_id]),
        Kind::EndResize(end) => {
            format_ids("end resize", end.operation.iter().map(|o| hex::encode(&o.operation_uuid)))
        }
        Kind::PutState(put) => format!("put {} records of framework state", put.records.len()),
        Kind::PutFormat(put) => format!("put format {}", put.format),
    }
}

fn format_ids<T: ToString>(name: &str, ids: impl IntoIterator<Item = T>) -> String {
    let mut ids = ids.into_iter();
    let listed: Vec<String> = ids.by_ref().take(IDS_MAX).map(|id| id.to_string()).collect();
    let rest = match ids.count() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!("{name} {}{rest}", listed.join(", "))
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::{Command, PlaceTasks, Placement, RemoveMaster};

    use super::*;

    #[test]
    fn commands_are_named_with_a_bounded_number_of_ids() {
        let place = |task: u32| Placement {
            framework_id: "f".to_owned(),
            task_id: format!("t{task}"),
            agent_id: "a".to_owned(),
            ..Placement::default()
        };
        let kinds = [
            Kind::PlaceTasks(PlaceTasks { placements: (0..10).map(place).collect() }),
            Kind::RemoveMaster(RemoveMaster { node_id: 3 }),
        ];
        let commands = kinds.into_iter().map(|kind| Command { command: Some(kind) }).collect();
        let payload = CommandBatch { commands }.encode_to_vec();
        let entry = RetainedEntry { index: 7, term: 2, content: Content::Payload(payload) };

        let line = EntryLine::of(&entry, 6);
        assert!(line.what.starts_with("place tasks f/t0 on a, f/t1 on a"), "{}", line.what);
        assert!(line.what.ends_with("f/t7 on a and 2 more; remove master 3"), "{}", line.what);
        assert!(!line.applied);

        let bad = RetainedEntry { content: Content::Payload(b"\xff".to_vec()), ..entry };
        assert!(EntryLine::of(&bad, 7).what.contains("cannot be decoded"));
    }
}
