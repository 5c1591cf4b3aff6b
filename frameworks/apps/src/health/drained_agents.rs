//! Remembers the drained agents, so that a new leader does not report a machine that an operator
//! has switched off. The master does not list the drain of an unreachable agent.

use std::collections::BTreeSet;

use mezzo_scheduler_shell::Term;
use mezzo_sdk::state::{Entry, StateError};

/// Prefix of the records. An agent's id follows, and the value is empty.
const KEY_PREFIX: &str = "drained-agent:";
/// Maximum number of records in one write, which stays far below the size of a batch.
const BATCH_KEYS_MAX: usize = 500;

pub(crate) struct DrainedAgents {
    ids: BTreeSet<String>,
    unstored: Vec<(String, Option<Vec<u8>>)>,
}

impl DrainedAgents {
    /// Takes its records out of `entries`.
    pub(crate) fn restore(entries: &mut Vec<Entry>) -> Self {
        let records = entries.extract_if(.., |entry| entry.key.starts_with(KEY_PREFIX));
        let ids = records.map(|entry| entry.key[KEY_PREFIX.len()..].to_owned()).collect();
        DrainedAgents { ids, unstored: Vec::new() }
    }

    pub(super) fn ids(&self) -> &BTreeSet<String> {
        &self.ids
    }

    pub(super) fn set(&mut self, ids: BTreeSet<String>) {
        for id in ids.symmetric_difference(&self.ids) {
            self.unstored.push((format!("{KEY_PREFIX}{id}"), ids.contains(id).then(Vec::new)));
        }
        self.ids = ids;
    }

    pub(crate) async fn store(&mut self, term: &mut Term) -> Result<(), StateError> {
        for changes in std::mem::take(&mut self.unstored).chunks(BATCH_KEYS_MAX) {
            term.persist(changes.to_vec()).await?;
        }
        Ok(())
    }
}
