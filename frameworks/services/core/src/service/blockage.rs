//! Conditions of the scheduler that keep a service from starting tasks.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use mezzo_toolkit::master_limits::{ROLE_LIST_BYTES_MAX, SizeError, role_bytes};

use super::Service;
use super::offers::Need;
use crate::context::{Context, Services};

/// The last two conditions only affect services that a version without the [ledger](crate::ledger)
/// has stored.
#[derive(Debug, thiserror::Error)]
pub(super) enum Blockage {
    #[error("launches are off, because the scheduler runs with --no-launches")]
    NoLaunches,
    #[error("launches are off, because the leading master's disk is full: {0}")]
    DiskFull(String),
    #[error(
        "no task can start, because the roles of all services exceed {ROLE_LIST_BYTES_MAX} bytes; `mezzo service delete --data` deletes a service with all its data"
    )]
    UnlistedRole,
    #[error(
        "no new volume is reserved, because {0}; remove settings of nodes, remove nodes with their volumes, or delete the service"
    )]
    LargeRecord(SizeError),
}

impl Blockage {
    /// Returns the phrase for `mezzo status`.
    pub fn problem(&self) -> &'static str {
        match self {
            Blockage::NoLaunches | Blockage::DiskFull(_) => "launches are off",
            Blockage::UnlistedRole => "its role gets no offers",
            Blockage::LargeRecord(_) => "its record is too large",
        }
    }

    fn allows(&self, need: &Need) -> bool {
        match self {
            Blockage::NoLaunches => matches!(need, Need::Destruction { .. } | Need::Inventory),
            Blockage::DiskFull(_) | Blockage::UnlistedRole => false,
            Blockage::LargeRecord(_) => !matches!(need, Need::Volume { .. }),
        }
    }
}

impl Service {
    pub(super) fn blockage(&self, cx: &Context) -> Option<Blockage> {
        if cx.unlisted.contains(self.name()) {
            Some(Blockage::UnlistedRole)
        } else if let Some(shortage) = &cx.config.disk_shortage {
            Some(Blockage::DiskFull(shortage.clone()))
        } else if cx.config.no_launches {
            Some(Blockage::NoLaunches)
        } else {
            cx.ledger.check_existing_record(self.name()).err().map(Blockage::LargeRecord)
        }
    }

    /// Returns whether the plans must wait, because a node that they stop could not start again.
    pub(super) fn is_frozen(&self, cx: &Context) -> bool {
        matches!(
            self.blockage(cx),
            Some(Blockage::NoLaunches | Blockage::DiskFull(_) | Blockage::UnlistedRole)
        )
    }

    pub(super) fn drop_blocked_needs(&self, needs: &mut BTreeSet<Need>, cx: &Context) {
        if let Some(blockage) = self.blockage(cx) {
            needs.retain(|need| blockage.allows(need));
        }
    }

    /// Returns whether the service has tasks, and whether it has volumes.
    fn holdings(&self) -> (bool, bool) {
        let has_tasks = self.nodes.values().any(|node| node.pod.is_some());
        let has_volumes = self.nodes.values().any(|node| node.volume.is_some());
        (has_tasks, has_volumes || !self.doomed.is_empty())
    }
}

/// Returns the names of the services whose roles do not fit into the FrameworkInfo. Services with
/// tasks or volumes keep their places, and then the services with short roles.
pub(crate) fn unlisted(services: &Services) -> BTreeSet<String> {
    let mut services = Vec::from_iter(services.values());
    services.sort_by_cached_key(|service| (Reverse(service.holdings()), service.role().len()));

    let mut bytes = 0;
    let mut unlisted = BTreeSet::new();
    for service in services {
        let with_role = bytes + role_bytes(&service.role());
        if with_role <= ROLE_LIST_BYTES_MAX {
            bytes = with_role;
        } else {
            unlisted.insert(service.name().to_owned());
        }
    }
    unlisted
}
