//! `mezzo agent reset-term`: lets an agent return to the real master after it followed an impostor.
//!
//! An agent rejects masters with a lower term than the highest it has seen. An impostor with a
//! higher term therefore locks out the real master.

use std::path::{Path, PathBuf};

use mezzo_agent_core::Change;
use mezzo_proto::internal::v1::LaunchPosition;
use mezzo_store::{Batch, WriteError};

use crate::checkpoint::{CheckpointError, CheckpointStore, add_change, store_path};

/// Failure to reset the highest master election term that the agent has seen. The agent's records
/// are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum ResetTermError {
    #[error("{0} contains no records of an agent; set --work-dir to the agent's work directory")]
    NoRecords(PathBuf),
    #[error(
        "could not open or read the agent's checkpoint records; if the agent is running, stop it \
         first"
    )]
    Records(#[from] CheckpointError),
    #[error("could not write the agent's checkpoint records")]
    Write(#[from] WriteError),
}

/// Makes the stopped agent of `work_dir` accept the next master regardless of its term. Returns the
/// highest term that the agent had seen. The agent keeps its id and tasks.
///
/// # Errors
/// See [`ResetTermError`].
pub fn reset_term(work_dir: &Path) -> Result<u64, ResetTermError> {
    if !store_path(work_dir).exists() {
        return Err(ResetTermError::NoRecords(work_dir.to_owned()));
    }

    let store = CheckpointStore::open(work_dir)?;
    let Some(mut identity) = store.load()?.identity else { return Ok(0) };
    let previous_term = std::mem::take(&mut identity.highest_term);

    let mut batch = Batch::new();
    add_change(&mut batch, Change::PutIdentity(Box::new(identity)));
    // Also reset the position (master term and sequence number) of the last task launch. The agent
    // ignores launches with a lower position, so the high term of an impostor master would block
    // all launches from the real master.
    add_change(&mut batch, Change::PutLastLaunch(LaunchPosition::default()));
    store.store().write_and_sync(batch)?;
    Ok(previous_term)
}

#[cfg(test)]
mod tests {
    use mezzo_proto::storage::v1::AgentIdentity;
    use mezzo_proto::v1;

    use super::*;

    #[test]
    fn forgets_the_term_and_keeps_the_identity() {
        let work = tempfile::tempdir().expect("a directory");
        assert!(matches!(reset_term(work.path()), Err(ResetTermError::NoRecords(_))));

        let info = v1::AgentInfo { hostname: "a1".to_owned(), ..v1::AgentInfo::default() };
        let identity = AgentIdentity {
            info: Some(info),
            boot_id: "boot".to_owned(),
            highest_term: u64::MAX,
            explicit: None,
            moved_ms: 0,
        };
        let mut batch = Batch::new();
        add_change(&mut batch, Change::PutIdentity(Box::new(identity.clone())));
        let position = LaunchPosition { term: u64::MAX, sequence: 3 };
        add_change(&mut batch, Change::PutLastLaunch(position));
        let store = CheckpointStore::open(work.path()).expect("opens");
        store.store().write_and_sync(batch).expect("writes");

        // The store is locked, as it is while the agent runs.
        assert!(matches!(reset_term(work.path()), Err(ResetTermError::Records(_))));
        drop(store);

        assert_eq!(reset_term(work.path()).expect("resets"), u64::MAX);
        let found = CheckpointStore::open(work.path()).expect("opens").load().expect("reads");
        assert_eq!(found.identity, Some(AgentIdentity { highest_term: 0, ..identity }));
        assert_eq!(found.last_launch, LaunchPosition::default());
    }
}
