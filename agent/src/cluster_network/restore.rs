//! The agent's record of the masters' last restore.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use mezzo_proto::internal::v1::StableAddress;
use mezzo_types::FOLLOWED_ROLES_MAX;
use serde::{Deserialize, Serialize};

use super::kept_address::KeptAddress;

/// Age up to which a restore concerns an agent that has no record, such as after a reboot.
const RECENT: Duration = Duration::from_secs(3600);

/// The knowledge that outlasts a stream and a restart of the agent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Restore {
    /// The highest `Membership.restored_revision`; `None` before the first stream.
    pub(super) revision: Option<u64>,
    /// True until the masters know all that the agent knew.
    pub(super) is_recovering: bool,
    /// The machines whose tasks the masters have learned since the restore: their own addresses,
    /// and the first addresses of their subnets.
    pub(super) reported: BTreeSet<u32>,
    pub(super) kept: BTreeMap<u32, KeptAddress>,
}

impl Restore {
    pub(super) fn predates(&self, revision: u64) -> bool {
        self.revision < Some(revision)
    }

    /// Returns the record for a new `revision`, which keeps the `known` addresses.
    pub(super) fn next<'a>(
        &self,
        revision: u64,
        now: SystemTime,
        known: impl Iterator<Item = &'a StableAddress>,
    ) -> Self {
        let mut next = Self { revision: Some(revision), ..Self::default() };
        let restored_at = SystemTime::UNIX_EPOCH + Duration::from_micros(revision);
        next.is_recovering = self.revision.is_some() || now < restored_at + RECENT;
        if !next.is_recovering {
            return next;
        }

        // The agent must follow the roles of the kept tasks, and the master limits their number.
        // An entry with many hosts must not displace the small entries.
        let mut known = Vec::from_iter(known);
        known.sort_by_key(|entry| entry.roles.len());
        let mut roles = BTreeSet::new();
        for entry in known {
            let added = entry.roles.iter().filter(|role| !roles.contains(role)).count();
            if roles.len() + added <= FOLLOWED_ROLES_MAX
                && let Some(kept) = KeptAddress::new(entry)
            {
                roles.extend(&entry.roles);
                next.kept.insert(entry.address, kept);
            }
        }
        next
    }
}
