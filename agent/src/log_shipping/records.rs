//! Stores the position of each stream. A lost position only repeats lines, so writes are not
//! synced.

use mezzo_proto::storage::v1::{ContainerRecord, LogStreamRecord};
use mezzo_store::{Batch, ReadError, Store};
use mezzo_telemetry::chain;
use prost::Message;

use crate::checkpoint::{AGENT, CONTAINERS, record_name};

const PREFIX: &str = "log/";

/// The records of log shipping in the agent's store. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Records(Store);

impl Records {
    pub(super) fn new(store: Store) -> Records {
        Records(store)
    }

    pub(super) fn load(&self) -> Result<Vec<LogStreamRecord>, ReadError> {
        let mut records = Vec::new();
        let mut deletions = Batch::new();
        for entry in self.0.scan(AGENT, PREFIX) {
            let (key, value) = entry?;
            match LogStreamRecord::decode(&*value) {
                Ok(record) => records.push(record),
                Err(error) => {
                    tracing::error!(record = record_name(AGENT, &key), %error, "dropping an unreadable log position");
                    deletions.add_delete(AGENT, key);
                }
            }
        }

        self.write(deletions);
        Ok(records)
    }

    /// Returns the core's record of a container, which exists until the container is destroyed.
    pub(super) fn container(&self, id: &str) -> Result<Option<ContainerRecord>, ReadError> {
        Ok(self.0.get(CONTAINERS, id)?.and_then(|value| ContainerRecord::decode(&*value).ok()))
    }

    pub(super) fn put(&self, records: &[LogStreamRecord]) {
        let mut batch = Batch::new();
        for record in records {
            batch.add_put(AGENT, key(record), record.encode_to_vec());
        }
        self.write(batch);
    }

    pub(super) fn delete(&self, record: &LogStreamRecord) {
        self.write(Batch::new().delete(AGENT, key(record)));
    }

    fn write(&self, batch: Batch) {
        // On a full disk, the store queues a limited number of writes. The records of tasks need
        // that queue.
        if batch.is_empty() || self.0.is_full() {
            return;
        }
        if let Err(error) = self.0.write_derived(batch) {
            tracing::warn!(error = %chain(&error), "could not store the positions of log shipping");
        }
    }
}

fn key(record: &LogStreamRecord) -> String {
    format!("{PREFIX}{}/{}", record.container_id, record.stream)
}
