//! Publishes the ready instances of each app in the agents' DNS.

use std::collections::BTreeMap;

use mezzo_marathon_core::Scheduler;
use mezzo_marathon_model::PathId;
use mezzo_sdk::state::{Lease, StateError};
use mezzo_sdk::v1::{self, state::Name};
use mezzo_telemetry::chain;
use mezzo_types::dns_label;

use crate::server::Node;

pub(super) struct Names {
    framework_id: v1::FrameworkId,
    /// The names that the masters have, by DNS label.
    published: BTreeMap<String, Name>,
    /// Changes of the current round; `None` removes a name.
    pending: BTreeMap<String, Option<Name>>,
}

impl Names {
    /// Marks all published names for removal. The first round then updates the names of the apps that still exist.
    pub(super) async fn load(
        node: &Node,
        lease: &Lease,
        framework_id: &v1::FrameworkId,
    ) -> Result<Self, StateError> {
        let names = lease.published(framework_id).await?;
        let published =
            BTreeMap::from_iter(names.into_iter().map(|name| (name.name.clone(), name)));
        let mut pending = BTreeMap::from_iter(published.keys().map(|label| (label.clone(), None)));
        // The empty name is `marathon.mesos`.
        let ip = node.flags.host().parse().unwrap_or(node.flags.ip);
        let own = Name { addresses: vec![ip.to_string()], ..Name::default() };
        pending.insert(String::new(), (!ip.is_unspecified()).then_some(own));
        Ok(Self { framework_id: framework_id.clone(), published, pending })
    }

    pub(super) fn update(&mut self, core: &Scheduler, id: &PathId) {
        let label = dns_label(&id.discovery_name());
        // Keep an empty name while a removed app has tasks, because DNS would otherwise list those tasks again.
        let exists = core.catalog().app(id).is_some() || core.instances(id).next().is_some();
        let ready = core.instances(id).filter(|instance| instance.is_ready());
        let task_ids = ready.map(|instance| instance.task_id().to_string()).collect();
        let name = Name { name: label.clone(), task_ids, ..Name::default() };
        self.pending.insert(label, exists.then_some(name));
    }

    /// Sends the changes. After an error, a name is sent again with its next change.
    pub(super) async fn flush(&mut self, lease: &Lease) {
        let mut changes = std::mem::take(&mut self.pending);
        changes.retain(|label, name| self.published.get(label) != name.as_ref());
        if changes.is_empty() {
            return;
        }
        let names = changes.values().flatten().cloned().collect();
        let removed = changes
            .iter()
            .filter(|(_, name)| name.is_none())
            .map(|(label, _)| label.clone())
            .collect();
        if let Err(error) = lease.publish(&self.framework_id, names, removed).await {
            return tracing::warn!(error = %chain(&error), "could not publish the DNS names of apps");
        }
        for (label, name) in changes {
            match name {
                Some(name) => self.published.insert(label, name),
                None => self.published.remove(&label),
            };
        }
    }
}
