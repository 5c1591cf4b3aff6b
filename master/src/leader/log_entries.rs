//! Batches the core's commands into entries that fit the replicated log.
//!
//! Commands that arrive together share an entry, up to a size limit. A command with a long list of
//! tasks or operations is split into several commands. A command that is too large and cannot be
//! split is rejected. The outgoing messages that wait for that command are then not sent, but the
//! master keeps leading.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use mezzo_master_core::COMMAND_BYTES_MAX;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::storage::v1::{
    Command, CommandBatch, ForgetOperations, ForgetTasks, PlaceTasks, PutOperations,
};
use mezzo_replicated_log::MAX_PAYLOAD_BYTES;
use mezzo_types::Position;
use prost::Message;

/// Size in bytes above which no further command is added to a log entry.
const ENTRY_BYTES: usize = COMMAND_BYTES_MAX;

/// Maximum number of bytes that protobuf's tags and lengths add to one list element or command.
const FRAME_BYTES: usize = 16;

/// Checks that every entry fits into the log. An entry is either at most `ENTRY_BYTES` long or
/// consists of a single command.
const _: () = assert!(COMMAND_BYTES_MAX + 2 * FRAME_BYTES <= MAX_PAYLOAD_BYTES);

/// Limits on the number and total size of the commands that wait to be appended to the log. At
/// either limit, the leader loop stops taking input.
const WAITING_MAX: usize = 16_384;
const WAITING_BYTES_MAX: usize = 32 << 20;

/// Error for a command that is too large for the log.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the request is too large: it needs a record of {bytes} bytes, but the replicated log allows at most \
     {COMMAND_BYTES_MAX}"
)]
pub(crate) struct TooLarge {
    bytes: usize,
}

#[derive(Debug)]
struct QueuedCommand {
    command: Command,
    bytes: usize,
    /// The position (sequence number) of the last command that is completely in the log once this
    /// command is appended. If a large command was split, only its last part has that command's
    /// position.
    last_position: Position,
}

/// Commands that wait to become entries, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Entries {
    waiting: VecDeque<QueuedCommand>,
    bytes: usize,
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether the leader loop may take more input. Returns false while too many commands
    /// wait to be appended to the log.
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX && self.bytes < WAITING_BYTES_MAX
    }

    /// Queues a command for the log. `position` is its sequence number among the core's commands.
    ///
    /// # Errors
    /// The command contains a record that is too large for the log. An empty command is queued in
    /// its place, so that the positions of later commands stay valid.
    pub(crate) fn push(&mut self, position: Position, command: Command) -> Result<(), TooLarge> {
        match &command.command {
            Some(Kind::PutOperations(put))
                if put
                    .operations
                    .iter()
                    .flat_map(|operation| &operation.info)
                    .any(|info| info.resize.is_some()) =>
            {
                mezzo_fault_points::hit!("master.resize.recording");
            }
            Some(Kind::EndResize(_)) => mezzo_fault_points::hit!("master.resize.ending"),
            _ => {}
        }

        let bytes = command.encoded_len();
        if bytes <= COMMAND_BYTES_MAX {
            self.add(command, bytes, position);
            return Ok(());
        }

        match split(command) {
            Some(parts) => {
                let last = parts.len().saturating_sub(1);
                let before = Position(position.0.saturating_sub(1));
                for (index, part) in parts.into_iter().enumerate() {
                    let bytes = part.encoded_len();
                    self.add(part, bytes, if index == last { position } else { before });
                }
                Ok(())
            }
            None => {
                let empty_command = Kind::ForgetTasks(ForgetTasks::default());
                self.add(Command { command: Some(empty_command) }, 0, position);
                Err(TooLarge { bytes })
            }
        }
    }

    fn add(&mut self, command: Command, bytes: usize, last_position: Position) {
        self.bytes += bytes;
        self.waiting.push_back(QueuedCommand { command, bytes, last_position });
    }

    /// Builds the next log entry from the oldest waiting commands. Returns the entry, the position
    /// up to which all commands are in the log once the entry is appended, and the entry's size.
    ///
    /// If several commands write the record of the same agent, the entry keeps only the last
    /// record. That is safe because an entry is applied atomically. It saves space because every
    /// change of an agent's resources rewrites the whole record, and one call can cause thousands
    /// of changes.
    pub(crate) fn next(&mut self) -> Option<(CommandBatch, Position, usize)> {
        let mut bytes = 0;
        let mut last_position = None;
        let mut commands = Vec::with_capacity(self.waiting.len());
        // For each agent: the index in `commands` and the size of the latest command that writes
        // the agent's record.
        let mut agents = HashMap::<String, (usize, usize)>::new();
        while let Some(next) = self.waiting.front() {
            let agent = written_agent_id(&next.command);
            let replaced = agent.and_then(|id| agents.get(id)).copied();
            let added_bytes = next.bytes + FRAME_BYTES;
            let kept_bytes = bytes - replaced.map_or(0, |(_, bytes)| bytes);
            if last_position.is_some() && kept_bytes + added_bytes > ENTRY_BYTES {
                break;
            }

            if let Some((index, _)) = replaced {
                commands[index] = None;
            }
            if let Some(id) = agent {
                agents.insert(id.to_owned(), (commands.len(), added_bytes));
            }

            let Some(next) = self.waiting.pop_front() else { break };
            bytes = kept_bytes + added_bytes;
            self.bytes -= next.bytes;
            last_position = Some(next.last_position);
            commands.push(Some(next.command));
        }

        let commands = commands.into_iter().flatten().collect();
        last_position.map(|last_position| (CommandBatch { commands }, last_position, bytes))
    }
}

/// Returns the id of the agent whose record a command writes.
fn written_agent_id(command: &Command) -> Option<&str> {
    match &command.command {
        Some(Kind::PutAgent(put)) => Some(&put.agent.as_ref()?.info.as_ref()?.id.as_ref()?.value),
        _ => None,
    }
}

/// Splits a command that holds a long list into several commands that each fit into a log entry.
/// Returns `None` if the command must be atomic, or if a single element is too large.
fn split(command: Command) -> Option<Vec<Command>> {
    let parts: Vec<Kind> = match command.command? {
        Kind::PlaceTasks(PlaceTasks { placements }) => {
            let parts = chunks(placements, Message::encoded_len)?.into_iter();
            parts.map(|placements| Kind::PlaceTasks(PlaceTasks { placements })).collect()
        }
        Kind::ForgetTasks(ForgetTasks { tasks }) => {
            let parts = chunks(tasks, Message::encoded_len)?.into_iter();
            parts.map(|tasks| Kind::ForgetTasks(ForgetTasks { tasks })).collect()
        }
        Kind::PutOperations(PutOperations { operations }) => {
            let parts = chunks(operations, Message::encoded_len)?.into_iter();
            parts.map(|operations| Kind::PutOperations(PutOperations { operations })).collect()
        }
        Kind::ForgetOperations(ForgetOperations { operation_uuids }) => {
            let parts = chunks(operation_uuids, Bytes::len)?.into_iter();
            let part =
                |operation_uuids| Kind::ForgetOperations(ForgetOperations { operation_uuids });
            parts.map(part).collect()
        }
        Kind::PutAgent(_)
        | Kind::RemoveAgent(_)
        | Kind::PutFramework(_)
        | Kind::RemoveFramework(_)
        | Kind::PutCounters(_)
        | Kind::PutWeights(_)
        | Kind::PutQuotas(_)
        | Kind::PutMaintenance(_)
        | Kind::PutMasters(_)
        | Kind::RemoveMaster(_)
        | Kind::EndResize(_)
        | Kind::PutState(_)
        | Kind::PutFormat(_) => return None,
    };
    Some(parts.into_iter().map(|kind| Command { command: Some(kind) }).collect())
}

/// Splits `elements` into consecutive lists, each small enough for one command. Returns `None` if a
/// single element is too large.
fn chunks<E>(elements: Vec<E>, length: impl Fn(&E) -> usize) -> Option<Vec<Vec<E>>> {
    let mut chunks = Vec::new();
    let mut chunk = Vec::new();
    let mut bytes = FRAME_BYTES;
    for element in elements {
        let added_bytes = length(&element) + FRAME_BYTES;
        if added_bytes + FRAME_BYTES > COMMAND_BYTES_MAX {
            return None;
        }
        if bytes + added_bytes > COMMAND_BYTES_MAX {
            chunks.push(std::mem::take(&mut chunk));
            bytes = FRAME_BYTES;
        }
        bytes += added_bytes;
        chunk.push(element);
    }

    chunks.push(chunk);
    Some(chunks)
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::{AgentRecord, PutAgent, PutWeights, TaskKey};
    use mezzo_proto::v1::{AgentId, AgentInfo, Resource, WeightInfo};

    use super::*;

    fn forget(tasks: usize, id_bytes: usize) -> Command {
        let key = TaskKey { framework_id: "f".to_owned(), task_id: "t".repeat(id_bytes) };
        let tasks = vec![key; tasks];
        Command { command: Some(Kind::ForgetTasks(ForgetTasks { tasks })) }
    }

    /// Removes all entries and checks that each fits the log.
    fn drain(entries: &mut Entries) -> Vec<(CommandBatch, Position)> {
        let mut drained = Vec::new();
        while let Some((entry, position, bytes)) = entries.next() {
            assert!(entry.encoded_len() <= bytes, "the size is not underestimated");
            assert!(entry.encoded_len() <= MAX_PAYLOAD_BYTES);
            drained.push((entry, position));
        }
        assert_eq!((entries.len(), entries.bytes), (0, 0));
        drained
    }

    #[test]
    fn packs_commands_into_one_entry_up_to_its_size() {
        let mut entries = Entries::default();
        for position in 1..=5 {
            entries.push(Position(position), forget(3, 1_000_000)).expect("fits");
        }
        let drained = drain(&mut entries);
        let commands: Vec<_> = drained.iter().map(|(entry, _)| entry.commands.len()).collect();
        assert_eq!(commands, [2, 2, 1]);
        let positions: Vec<_> = drained.iter().map(|(_, position)| position.0).collect();
        assert_eq!(positions, [2, 4, 5]);
    }

    #[test]
    fn keeps_only_last_record_of_each_agent() {
        let put = |id: &str, resources: usize| {
            let id = Some(AgentId { value: id.to_owned() });
            let info = Some(AgentInfo { id, ..AgentInfo::default() });
            let total_resources =
                vec![Resource { name: "r".repeat(1000), ..Resource::default() }; resources];
            let agent = Some(AgentRecord { info, total_resources, ..AgentRecord::default() });
            Command { command: Some(Kind::PutAgent(PutAgent { agent })) }
        };

        let mut entries = Entries::default();
        for position in 1..=100 {
            entries.push(Position(position), put("a", 1000 + position as usize)).expect("fits");
        }
        entries.push(Position(101), put("b", 1)).expect("fits");

        let drained = drain(&mut entries);
        let [(entry, Position(101))] = drained.as_slice() else { panic!("expected one entry") };
        assert_eq!(entry.commands, [put("a", 1100), put("b", 1)]);
    }

    #[test]
    fn splits_long_list_and_completes_position_with_last_part() {
        let mut entries = Entries::default();
        entries.push(Position(1), forget(1, 1)).expect("fits");
        entries
            .push(Position(2), forget(40, 1_000_000))
            .expect("the large command should be split");
        entries.push(Position(3), forget(1, 1)).expect("fits");

        let drained = drain(&mut entries);
        let tasks: usize = drained
            .iter()
            .flat_map(|(entry, _)| &entry.commands)
            .map(|command| match &command.command {
                Some(Kind::ForgetTasks(forget)) => forget.tasks.len(),
                other => panic!("{other:?}"),
            })
            .sum();
        assert_eq!(tasks, 42);
        let positions: Vec<_> = drained.iter().map(|(_, position)| position.0).collect();
        assert_eq!(positions, [1, 1, 1, 1, 3]);
    }

    #[test]
    fn rejects_oversized_record_and_accepts_later_commands() {
        let mut entries = Entries::default();
        let weight = WeightInfo { role: Some("r".repeat(17_000_000)), weight: 1.0 };
        let weights = Kind::PutWeights(PutWeights { weights: vec![weight] });
        let refused = entries.push(Position(1), Command { command: Some(weights) });
        let refused = refused.expect_err("too large").to_string();
        assert!(refused.contains("a record of 170000"), "{refused}");
        entries.push(Position(2), forget(1, 17_000_000)).expect_err("one element is too large");
        entries.push(Position(3), forget(1, 1)).expect("fits");
        assert_eq!(drain(&mut entries).last().map(|(_, position)| *position), Some(Position(3)));
    }
}
