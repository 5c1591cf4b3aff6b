//! The list of masters that should belong to the cluster. The master's I/O layer reconfigures the
//! raft group to match it.

mod format;

use std::collections::BTreeMap;

use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{MasterRecord, PutMasters, RemoveMaster};

use mezzo_types::Position;

pub use self::format::{
    FIRST_FORMAT, NEWEST_FORMAT, OLDEST_FORMAT, OLDEST_RELEASE, TooNew, TooOld, check_known,
    check_supported,
};
use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, conflict};
use crate::registry::Registry;

/// Maximum number of masters. Five tolerate two failures; more would be slower and barely safer.
pub const MASTERS_MAX: usize = 5;

/// The cluster's masters, and the version of the format in which they replicate the registry. Every
/// master supports that version.
#[derive(Debug)]
pub(crate) struct Masters {
    /// Masters by raft node id.
    by_node: BTreeMap<u64, MasterRecord>,
    format: u32,
}

impl Default for Masters {
    fn default() -> Self {
        Self { by_node: BTreeMap::new(), format: FIRST_FORMAT }
    }
}

impl Masters {
    pub(crate) fn recover(registry: &Registry) -> Self {
        let by_node = registry.masters.clone();
        Self { by_node, format: registry.format() }
    }
}

impl Master {
    /// Adds a master under a new raft node id. Ids are never reused: a master that lost its log has
    /// also forgotten its votes, and could vote twice under its old id.
    pub(crate) fn add_master(&mut self, record: MasterRecord) -> Result<(u64, Position), Refusal> {
        self.check_joining_master(record.format)?;

        let MasterRecord { address, release, format, .. } = record;
        let replaced: Vec<u64> = self
            .masters
            .by_node
            .values()
            .filter(|master| master.address == address)
            .map(|master| master.node_id)
            .collect();
        if self.masters.by_node.len() - replaced.len() >= MASTERS_MAX {
            return Err(conflict!(
                "the cluster has {MASTERS_MAX} masters, which is the maximum; remove a master first with `mezzo \
                 master leave`"
            ));
        }

        for node_id in replaced {
            self.masters.by_node.remove(&node_id);
            self.output.persist(CommandKind::RemoveMaster(RemoveMaster { node_id }));
        }

        let highest = self.masters.by_node.keys().next_back().copied().unwrap_or_default();
        let node_id = self.next_master_id(highest);
        let record = MasterRecord { node_id, address, release, format };
        self.masters.by_node.insert(node_id, record.clone());
        let put = PutMasters { masters: vec![record] };
        Ok((node_id, self.output.persist(CommandKind::PutMasters(put))))
    }

    /// Changes the address of a master, which keeps its log and its vote.
    pub(crate) fn move_master(&mut self, node_id: u64, address: String) -> Outcome {
        let master =
            self.masters.by_node.get_mut(&node_id).ok_or_else(|| unknown_master(node_id))?;
        master.address = address;

        let put = PutMasters { masters: vec![master.clone()] };
        Ok(self.output.persist(CommandKind::PutMasters(put)))
    }

    pub(crate) fn remove_master(&mut self, node_id: u64) -> Outcome {
        if !self.masters.by_node.contains_key(&node_id) {
            return Err(unknown_master(node_id));
        }
        if self.masters.by_node.len() == 1 {
            return Err(conflict!(
                "cannot remove the only master; stop its process to shut down the cluster"
            ));
        }

        self.masters.by_node.remove(&node_id);
        self.output.persist(CommandKind::RemoveMaster(RemoveMaster { node_id }));
        // The removed master may have been the only master that did not support a newer registry
        // format, so try to raise the format.
        self.record_master_versions(Vec::new())
    }
}

fn unknown_master(node_id: u64) -> Refusal {
    Refusal::not_found(format!("no master has the number {node_id}: `mezzo masters` lists them"))
}
