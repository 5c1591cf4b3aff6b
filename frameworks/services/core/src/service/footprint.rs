//! The room that a service needs in the masters' store and in the master's messages.

use std::collections::{BTreeMap, BTreeSet};

use super::Service;
use crate::Error;
use crate::ledger::Footprint;
use crate::records::encode;

/// Room for the arguments of the unfinished plans, and for the history.
const PLANS_BYTES: usize = 72 << 10;
/// Least room for parameters, settings and releases, so that a usual update adds nothing to the
/// footprint.
const CONFIGURATION_BYTES_MIN: usize = 32 << 10;
/// Room for a node's volumes, pod and outputs, and for its steps in the unfinished plans.
const NODE_BYTES: usize = 8 << 10;
/// Number of times that the resources of a node's pod name the role, at most.
const ROLE_COPIES_PER_NODE: usize = 16;

impl Service {
    pub(crate) fn footprint(&self) -> Footprint {
        let role = self.role();
        let settings = Vec::from_iter(self.nodes.values().map(|node| &node.settings));
        let configuration = encode(&(&self.definition, &self.releases, settings)).len();
        let nodes = self.nodes.len() * (NODE_BYTES + ROLE_COPIES_PER_NODE * role.len());

        let mut packages = BTreeMap::new();
        let released = self.releases.by_number.values().map(|release| &release.package);
        for package in released.chain([&self.definition.package]) {
            packages.insert(package.hash, package.stored_bytes);
        }

        Footprint {
            role,
            record_bytes: PLANS_BYTES + configuration.max(CONFIGURATION_BYTES_MIN) + nodes,
            package_bytes: packages.values().sum(),
        }
    }

    /// Checks the tasks of the nodes that are new or have changed since `old`.
    pub(crate) fn check_launches(&self, old: Option<&Service>) -> Result<(), Error> {
        let mut checked = BTreeSet::new();
        for node in self.nodes.values().filter(|node| !node.is_leaving) {
            let before = old.and_then(|old| old.nodes.get(&node.name));
            let has_changed = before.is_none_or(|before| before.fingerprint != node.fingerprint);
            if has_changed && checked.insert((&node.kind, encode(&node.settings))) {
                self.definition.rehearse_launch(node)?;
            }
        }
        Ok(())
    }
}
