//! `commit-atomic`: the log contains all placements of a COMMIT or no placement, and COMMIT_RESULT
//! says which.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::storage::v1::Command;
use mezzo_proto::storage::v1::command::Command as Kind;
use mezzo_proto::v1::scheduler::{Call, Event};

use super::Invariant;
use crate::fact::{Fact, TaskKey};

#[derive(Default)]
pub(super) struct CommitAtomic {
    /// The tasks of each commit, by the framework's index and the commit's id.
    commits: BTreeMap<(usize, String), BTreeSet<TaskKey>>,
    /// All tasks that were ever in the log.
    placed: BTreeSet<TaskKey>,
}

impl Invariant for CommitAtomic {
    fn name(&self) -> &'static str {
        "commit-atomic"
    }

    fn observe(&mut self, fact: &Fact<'_>) -> Result<(), String> {
        match fact {
            Fact::FrameworkCalls {
                framework,
                id: Some(id),
                call: Call { commit: Some(commit), .. },
            } => {
                let launches = commit
                    .agents
                    .iter()
                    .flat_map(|agent| &agent.operations)
                    .flat_map(|operation| &operation.launch);
                let tasks = launches.flat_map(|launch| &launch.task_infos);
                let keys = tasks.map(|task| (id.to_string(), task.task_id.value.clone()));
                self.commits.insert((*framework, commit.id.clone()), keys.collect());
            }
            // Check after each command, because the master may begin a new log entry with any
            // command.
            Fact::Committed {
                command: Command { command: Some(Kind::PlaceTasks(place)) }, ..
            } => {
                self.placed.extend(
                    place
                        .placements
                        .iter()
                        .map(|task| (task.framework_id.clone(), task.task_id.clone())),
                );

                let is_partial = |tasks: &&BTreeSet<TaskKey>| {
                    !tasks.is_subset(&self.placed) && !tasks.is_disjoint(&self.placed)
                };
                if let Some(tasks) = self.commits.values().find(is_partial) {
                    return Err(format!("the log has only a part of the commit of {tasks:?}"));
                }
            }
            Fact::SentToFramework {
                framework,
                event: Event { commit_result: Some(result), .. },
                ..
            } => {
                let tasks = self.commits.get(&(*framework, result.id.clone()));
                if tasks.is_none_or(|tasks| {
                    tasks.is_subset(&self.placed) != result.conflicts.is_empty()
                }) {
                    return Err(format!("the result of commit {} contradicts the log", result.id));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
