//! The rules for a master that continues alone from an earlier state of its cluster, after a
//! restore or the loss of a majority.
//!
//! The cluster, its agents and its frameworks keep their ids. Newer tasks and frameworks are added
//! again when their agents reconnect. In the 24 hours after a restore, the id of a newer framework
//! goes only to the principal that an agent reports with its tasks, so a framework without tasks
//! waits for `--agent-reregister-timeout`.
//!
//! New secrets get the numbers of lost versions again. The replicated log of a Java framework loses
//! its later entries, so stop such a framework before a restore.

use std::collections::BTreeMap;

use mezzo_clock::Clock;
use mezzo_proto::storage::v1::Counters;
use mezzo_replicated_log::{FAMILIES, begin_after};
use mezzo_store::FamilyContents;
use prost::Message;

use crate::offline::ended_maintenance::EndedMaintenance;
use crate::offline::fresh_ids::FreshIds;
use crate::registry::store::{AGENTS, COUNTERS_KEY, MASTERS, META};

/// The point from which the master continues.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rewind {
    /// Index and term of the last log entry that the records include.
    pub(super) last_entry: (u64, u64),
    /// The highest raft term that the master has seen.
    pub(super) term: u64,
    /// `None` gives the master a new node id.
    pub(super) node_id: Option<u64>,
}

impl Rewind {
    /// Turns `records` into those of a new group with one master and an empty log. Returns `None`
    /// if they lack the cluster id.
    pub(super) fn apply(
        self,
        records: &mut BTreeMap<&'static str, FamilyContents>,
    ) -> Option<EndedMaintenance> {
        let now = Clock::start().now();
        let fresh_ids = FreshIds::at(now);

        let meta = records.entry(META).or_default();
        let mut counters = Counters::decode(meta.get(COUNTERS_KEY)?.as_slice()).ok()?;
        fresh_ids.skip(&mut counters);
        if self.node_id.is_none() {
            counters.next_master += 1;
        }
        let node_id = self.node_id.unwrap_or(counters.next_master);
        meta.insert(COUNTERS_KEY.to_vec(), counters.encode_to_vec());

        let mut ended = EndedMaintenance::default();
        ended.end_windows(meta, now);
        ended.end_drains(records.entry(AGENTS).or_default());

        // A master without a record adds that record when it becomes the leader.
        records.entry(MASTERS).or_default().retain(|key, _| *key == node_id.to_be_bytes());
        let (index, index_term) = self.last_entry;
        let log = begin_after(index, index_term, node_id, fresh_ids.term(self.term));
        records.extend(FAMILIES.into_iter().zip([log, FamilyContents::new()]));
        Some(ended)
    }
}
