//! The keys of a log.
//!
//! | key | value |
//! |---|---|
//! | `NAME#bounds` | the [`Bounds`] |
//! | `NAME#writer` | a random id of the latest write; its version fences earlier writers |
//! | `NAME#POSITION` | an appended entry |

use futures::{StreamExt, TryStreamExt, stream};
use mezzo_sdk::Master;
use mezzo_sdk::state::{Batch, Namespace, StateError};
use prost::Message;
use prost::bytes::Bytes;

use super::LogError;

const NAMESPACE: &str = "mesos-log";
/// Number of entries that a read requests concurrently.
const READS_AT_ONCE: usize = 16;

/// The valid positions. As in Mesos, position 0 and the position of each truncation have no entry.
#[derive(Clone, Copy, Message)]
pub(super) struct Bounds {
    #[prost(fixed64, required, tag = 1)]
    pub(super) beginning: u64,
    #[prost(fixed64, required, tag = 2)]
    pub(super) ending: u64,
    /// The first position whose key may still exist. It lags behind `beginning` during a long
    /// truncation.
    #[prost(fixed64, required, tag = 3)]
    pub(super) oldest_key: u64,
}

/// A log on the masters. Its calls wait for as long as no master leads.
#[derive(Clone)]
pub(super) struct Store {
    pub(super) namespace: Namespace,
    name: String,
}

impl Store {
    pub(super) fn new(master: &Master, name: &str) -> Self {
        Store { namespace: master.namespace(NAMESPACE).retrying(), name: name.to_owned() }
    }

    /// Creates the log unless it exists.
    pub(super) async fn create(&self) -> Result<(), LogError> {
        let batch = Batch::new().put_if(self.bounds_key(), Bounds::default().encode_to_vec(), 0);
        match self.namespace.write(batch).await {
            Ok(_) | Err(StateError::Conflict { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn bounds(&self) -> Result<Bounds, LogError> {
        let entry = self.namespace.get(self.bounds_key()).await?;
        let entry = entry.ok_or_else(|| LogError::Missing(self.name.clone()))?;
        Bounds::decode(entry.value).map_err(|_| LogError::Damaged(entry.key))
    }

    /// Returns the entries from `from` to `to` inclusive, with their positions.
    pub(super) async fn read(&self, from: u64, to: u64) -> Result<Vec<(u64, Bytes)>, LogError> {
        self.check_range(from, to).await?;
        let reads = stream::iter(from..=to).map(|position| async move {
            let entry = self.namespace.get(self.entry_key(position)).await?;
            Ok::<_, StateError>(entry.map(|entry| (position, entry.value)))
        });
        let entries: Vec<_> = reads.buffered(READS_AT_ONCE).try_collect().await?;
        // A truncation during the read must not look like a position without an entry.
        if entries.iter().any(Option::is_none) {
            self.check_range(from, to).await?;
        }
        Ok(entries.into_iter().flatten().collect())
    }

    async fn check_range(&self, from: u64, to: u64) -> Result<(), LogError> {
        let Bounds { beginning, ending, .. } = self.bounds().await?;
        check_position(from, beginning, ending)?;
        check_position(to, from, ending)
    }

    pub(super) fn bounds_key(&self) -> String {
        format!("{}#bounds", self.name)
    }

    pub(super) fn writer_key(&self) -> String {
        format!("{}#writer", self.name)
    }

    pub(super) fn entry_key(&self, position: u64) -> String {
        format!("{}#{position}", self.name)
    }
}

pub(super) fn check_position(position: u64, first: u64, last: u64) -> Result<(), LogError> {
    if (first..=last).contains(&position) {
        return Ok(());
    }
    Err(LogError::Position { position, first, last })
}
