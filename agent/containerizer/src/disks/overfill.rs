//! Decides which containers may start on a volume that exceeds its size.
//!
//! Without a project quota, each new container can write until the next measurement, so restarts
//! would defeat the limit. But refusing every container would keep the owner from cleaning up.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use mezzo_agent_disk::Usage;
use mezzo_proto::v1::CommandInfo;

use super::breach::describe_excess;

/// Amount that a container may add to a full volume, for example for a lock file.
pub(super) const CLEANUP_ROOM: Usage = Usage { bytes: 1 << 20, inodes: 64 };
/// Number of containers that may overfill a volume in a row: the original writer, and two failed
/// attempts to clean up. After that, launches that can write to the volume fail.
const OVERFILLS_MAX: usize = 3;

/// Identifies the command line of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CommandHash(u64);

impl CommandHash {
    pub(super) fn of(command: &CommandInfo) -> Self {
        let mut hasher = DefaultHasher::new();
        (&command.value, &command.arguments).hash(&mut hasher);
        CommandHash(hasher.finish())
    }
}

/// The reason why a container may not write to a full volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "this command has overfilled it; grow it (see `mezzo status`), or run another command that deletes files"
    )]
    SameCommand,
    #[error(
        "{OVERFILLS_MAX} tasks in a row have overfilled it; grow it (see `mezzo status`), or delete files on the agent"
    )]
    TooOften,
}

/// Failure to start a container because its volume is full.
#[derive(Debug, thiserror::Error)]
#[error("the volume {path} {}", describe_excess(*.used, *.limit))]
pub(super) struct VolumeFull {
    pub(super) path: PathBuf,
    pub(super) used: Usage,
    pub(super) limit: Usage,
    pub(super) source: Refusal,
}

/// The containers that have added to a volume since it last fitted its size. Executors and pods
/// have no command here, because their tasks vary.
#[derive(Debug, Default)]
pub(super) struct Overfills {
    /// Usage that the writers may leave behind; `None` before the first writer of this run of the
    /// agent.
    tolerated: Option<Usage>,
    last_writer: Option<CommandHash>,
    culprits: Vec<Option<CommandHash>>,
}

impl Overfills {
    /// Admits a new writer that finds `used` in the volume. Judging the previous writer only now
    /// also covers the tasks that end between two measurements.
    pub(super) fn admit(
        &mut self,
        command: Option<CommandHash>,
        used: Usage,
        limit: Usage,
    ) -> Result<(), Refusal> {
        let ceiling = limit.at_least(used + CLEANUP_ROOM);
        let tolerated = self.tolerated.get_or_insert(ceiling);
        if !used.exceeds(limit) {
            *tolerated = ceiling;
            self.culprits.clear();
        } else if used.exceeds(*tolerated) && self.culprits.len() < OVERFILLS_MAX {
            *tolerated = ceiling;
            self.culprits.push(self.last_writer);
        }

        if self.culprits.len() == OVERFILLS_MAX {
            return Err(Refusal::TooOften);
        }
        if command.is_some() && self.culprits.contains(&command) {
            return Err(Refusal::SameCommand);
        }
        self.last_writer = command;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Refusal::{SameCommand, TooOften};
    use super::*;

    /// Starts writers, each with a command, and with the usage and the size of the volume in MiB.
    fn refusals<const N: usize>(starts: [(Option<u64>, u64, u64); N]) -> [Option<Refusal>; N] {
        let mut overfills = Overfills::default();
        let mib = |amount: u64| Usage { bytes: amount << 20, inodes: 0 };
        starts.map(|(command, used, size)| {
            overfills.admit(command.map(CommandHash), mib(used), mib(size)).err()
        })
    }

    #[test]
    fn refuses_the_culprit_until_the_volume_fits() {
        let server = Some(1);
        let cleaner = Some(2);
        for repaired in [(server, 15, 20), (server, 30, 40)] {
            let starts =
                [(server, 0, 20), (server, 30, 20), (cleaner, 30, 20), (server, 25, 20), repaired];
            assert_eq!(refusals(starts), [None, Some(SameCommand), None, Some(SameCommand), None]);
        }
    }

    #[test]
    fn changing_or_unknown_commands_get_three_attempts() {
        let starts = [(None, 0, 20), (None, 30, 20), (Some(1), 40, 20), (Some(2), 50, 20)];
        assert_eq!(refusals(starts), [None, None, None, Some(TooOften)]);
    }

    #[test]
    fn shrinking_blames_no_command_but_small_additions_add_up() {
        let starts = [(0, 20), (20, 5), (21, 5)].map(|(used, size)| (Some(1), used, size));
        assert_eq!(refusals(starts), [None, None, Some(SameCommand)]);
    }
}
