//! Publishes a framework's names in the agents' DNS.

use std::collections::BTreeMap;

use mezzo_sdk::state::{Lease, StateError};
use mezzo_sdk::v1::{self, state::Name};
use mezzo_telemetry::chain;
use mezzo_types::dns_label;

use crate::Replica;

/// Collects the changed DNS names of a round.
pub struct Names {
    framework_id: v1::FrameworkId,
    /// The names that the masters have, by DNS label.
    published: BTreeMap<String, Name>,
    /// Changes of the current round; `None` removes a name.
    pending: BTreeMap<String, Option<Name>>,
}

impl Names {
    /// Marks all published names for removal. The first round then updates the names that still exist.
    pub(crate) async fn load(
        replica: &Replica,
        lease: &Lease,
        framework_id: &v1::FrameworkId,
    ) -> Result<Self, StateError> {
        let names = lease.published(framework_id).await?;
        let published =
            BTreeMap::from_iter(names.into_iter().map(|name| (name.name.clone(), name)));
        let mut pending = BTreeMap::from_iter(published.keys().map(|label| (label.clone(), None)));
        // The empty name is `FRAMEWORK.mesos`.
        let ip = replica.flags.host().parse().unwrap_or(replica.flags.ip);
        let own = Name { addresses: vec![ip.to_string()], ..Name::default() };
        pending.insert(String::new(), (!ip.is_unspecified()).then_some(own));
        Ok(Self { framework_id: framework_id.clone(), published, pending })
    }

    /// Publishes the records under `name`, or removes the name.
    pub fn set(&mut self, name: &str, records: Option<Name>) {
        let label = dns_label(name);
        self.pending.insert(label.clone(), records.map(|records| Name { name: label, ..records }));
    }

    /// Revokes the removal of the names that end with `.domain`.
    pub fn keep_below(&mut self, domain: &str) {
        let suffix = dns_label(&format!("x.{domain}")).split_off(1);
        self.pending.retain(|label, name| name.is_some() || !label.ends_with(&suffix));
    }

    /// Sends the changes. After an error, a name is sent again with its next change.
    pub(crate) async fn flush(&mut self, lease: &Lease) {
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
            return tracing::warn!(error = %chain(&error), "could not publish DNS names");
        }
        for (label, name) in changes {
            match name {
                Some(name) => self.published.insert(label, name),
                None => self.published.remove(&label),
            };
        }
    }
}
