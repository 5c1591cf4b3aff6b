//! Who else is in the group of a master that does not run, as its records tell.

use std::path::Path;

use mezzo_proto::storage::v1::MasterRecord;
use mezzo_replicated_log::Survey;
use mezzo_store::Records;
use prost::Message;

/// The number of the only member of a group of one that did not say so.
const FIRST: u64 = 1;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Company {
    /// This master's own number.
    pub(crate) node_id: u64,
    /// Its address, if it is known.
    pub(crate) address: Option<String>,
    /// The others by number, with their addresses as far as they are known.
    pub(crate) others: Vec<(u64, Option<String>)>,
}

impl Company {
    pub(crate) fn of(log: &Survey, masters: &Records) -> Self {
        let masters: Vec<MasterRecord> = masters
            .values()
            .filter_map(|value| MasterRecord::decode(value.as_slice()).ok())
            .collect();
        let address = |node_id: u64| {
            let master = masters.iter().find(|master| master.node_id == node_id);
            master.map(|master| master.address.clone())
        };
        let node_id = log.node_id.unwrap_or(FIRST);
        let mut members: Vec<u64> = log.voters.iter().chain(&log.learners).copied().collect();
        if members.is_empty() {
            // The log's own word is lost.
            members = masters.iter().map(|master| master.node_id).collect();
        }
        members.retain(|member| *member != node_id);
        let others = members.into_iter().map(|member| (member, address(member))).collect();
        Self { node_id, address: address(node_id), others }
    }

    pub(crate) fn is_alone(&self) -> bool {
        self.others.is_empty()
    }

    /// The others' addresses, as `mezzo master join` takes them.
    fn addresses(&self) -> String {
        let known: Vec<&str> =
            self.others.iter().filter_map(|(_, address)| address.as_deref()).collect();
        if known.is_empty() { "HOST:PORT".to_owned() } else { known.join(",") }
    }

    /// What to do with this master's records when they are damaged.
    pub(crate) fn remedy(&self, work_dir: &Path) -> String {
        let dir = work_dir.display();
        if self.is_alone() {
            return format!(
                "`mezzo master repair --work-dir {dir}` shows what can be saved and saves it; or move {dir} away and make it \
                 anew from a backup: `mezzo log restore FILE --work-dir {dir}`"
            );
        }
        format!(
            "the other masters have everything: delete {dir}, and let this one join them anew: `mezzo master join {} \
             --work-dir {dir}`; only if they are lost for ever: `mezzo master recover-from-minority --work-dir {dir}`",
            self.addresses()
        )
    }
}

/// A master as people call it.
pub(crate) fn called((node_id, address): &(u64, Option<String>)) -> String {
    match address {
        Some(address) => format!("master {node_id} at {address}"),
        None => format!("master {node_id}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(masters: &[(u64, &str)]) -> Records {
        let record = |&(node_id, address): &(u64, &str)| {
            let value =
                MasterRecord { node_id, address: address.to_owned(), ..MasterRecord::default() };
            let value = value.encode_to_vec();
            (node_id.to_be_bytes().to_vec(), value)
        };
        masters.iter().map(record).collect()
    }

    #[test]
    fn one_of_several_is_to_join_anew_and_a_lone_one_is_to_be_repaired() {
        let masters = records(&[(1, "a:1"), (2, "b:1"), (4, "d:1")]);
        let log = Survey { node_id: Some(2), voters: vec![1, 2, 3], ..Survey::default() };
        let company = Company::of(&log, &masters);
        assert_eq!(company.others, [(1, Some("a:1".to_owned())), (3, None)]);
        let remedy = company.remedy(Path::new("/w"));
        assert!(remedy.contains("`mezzo master join a:1 --work-dir /w`"), "{remedy}");
        // Without the log's word the registry's counts.
        let log = Survey { voters: Vec::new(), ..log };
        assert_eq!(Company::of(&log, &masters).others.len(), 2);
        let log = Survey { voters: vec![2], ..log };
        let alone = Company::of(&log, &masters);
        assert!(alone.is_alone() && alone.address.as_deref() == Some("b:1"));
        assert!(alone.remedy(Path::new("/w")).contains("mezzo master repair --work-dir /w"));
        assert_eq!(Company::of(&Survey::default(), &Records::new()).node_id, 1);
    }
}
