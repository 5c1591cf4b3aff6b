//! Reads the raft membership from a stopped master's store.

use std::path::Path;

use mezzo_proto::storage::v1::MasterRecord;
use mezzo_replicated_log::Inspection;
use mezzo_store::FamilyContents;
use prost::Message;

/// Node id to assume if the store does not record one. The first master of a cluster has this id.
const FIRST_NODE_ID: u64 = 1;

/// A stopped master and its peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredMembership {
    /// This master's node id.
    pub(crate) node_id: u64,
    /// This master's address, if known.
    pub(crate) address: Option<String>,
    /// Node ids of the peers, with their addresses if known.
    pub(crate) peers: Vec<(u64, Option<String>)>,
}

impl StoredMembership {
    pub(crate) fn of(log: &Inspection, masters: &FamilyContents) -> Self {
        let masters: Vec<MasterRecord> = masters
            .values()
            .filter_map(|value| MasterRecord::decode(value.as_slice()).ok())
            .collect();
        let address = |node_id: u64| {
            let master = masters.iter().find(|master| master.node_id == node_id);
            master.map(|master| master.address.clone())
        };

        let node_id = log.node_id.unwrap_or(FIRST_NODE_ID);
        let mut members: Vec<u64> = log.voters.iter().chain(&log.learners).copied().collect();
        if members.is_empty() {
            // The raft configuration is lost, so fall back to the registry.
            members = masters.iter().map(|master| master.node_id).collect();
        }
        members.retain(|member| *member != node_id);
        let peers = members.into_iter().map(|member| (member, address(member))).collect();
        Self { node_id, address: address(node_id), peers }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    /// Formats the peers' addresses for `mezzo master join`.
    fn addresses(&self) -> String {
        let addresses: Vec<&str> =
            self.peers.iter().filter_map(|(_, address)| address.as_deref()).collect();
        if addresses.is_empty() { "HOST:PORT".to_owned() } else { addresses.join(",") }
    }

    /// Returns advice on how to recover if this master's store is damaged.
    pub(crate) fn recovery_advice(&self, work_dir: &Path) -> String {
        let dir = work_dir.display();
        if self.is_alone() {
            return format!(
                "run `mezzo master repair --work-dir {dir}` to see what can be recovered, or \
                 move {dir} away and restore a backup, which loses all later changes: \
                 `mezzo log restore FILE --work-dir {dir}`"
            );
        }
        format!(
            "the other masters have all the data: delete {dir} and join the cluster again with \
             `mezzo master join {} --work-dir {dir}`; only if the other masters are permanently \
             lost, run `mezzo master recover-from-minority --work-dir {dir}`, which loses the changes \
             that only they had",
            self.addresses()
        )
    }
}

/// Formats a master's node id and address for output to the operator.
pub(crate) fn describe_master((node_id, address): &(u64, Option<String>)) -> String {
    match address {
        Some(address) => format!("master {node_id} at {address}"),
        None => format!("master {node_id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(masters: &[(u64, &str)]) -> FamilyContents {
        let record = |&(node_id, address): &(u64, &str)| {
            let value =
                MasterRecord { node_id, address: address.to_owned(), ..MasterRecord::default() };
            let value = value.encode_to_vec();
            (node_id.to_be_bytes().to_vec(), value)
        };
        masters.iter().map(record).collect()
    }

    #[test]
    fn advises_rejoin_with_peers_and_repair_without() {
        let masters = records(&[(1, "a:1"), (2, "b:1"), (4, "d:1")]);
        let log = Inspection { node_id: Some(2), voters: vec![1, 2, 3], ..Inspection::default() };
        let membership = StoredMembership::of(&log, &masters);
        assert_eq!(membership.peers, [(1, Some("a:1".to_owned())), (3, None)]);
        let advice = membership.recovery_advice(Path::new("/w"));
        assert!(advice.contains("`mezzo master join a:1 --work-dir /w`"), "{advice}");

        // If the log has no raft configuration, the list of masters is taken from the registry.
        let log = Inspection { voters: Vec::new(), ..log };
        assert_eq!(StoredMembership::of(&log, &masters).peers.len(), 2);

        let log = Inspection { voters: vec![2], ..log };
        let alone = StoredMembership::of(&log, &masters);
        assert!(alone.is_alone() && alone.address.as_deref() == Some("b:1"));
        assert!(
            alone.recovery_advice(Path::new("/w")).contains("mezzo master repair --work-dir /w")
        );

        assert_eq!(StoredMembership::of(&Inspection::default(), &FamilyContents::new()).node_id, 1);
    }
}
