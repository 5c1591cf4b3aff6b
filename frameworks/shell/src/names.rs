//! Publishes a framework's names in the agents' DNS.

mod outbox;

use mezzo_sdk::OperatorError;
use mezzo_sdk::state::{Lease, StateError};
use mezzo_sdk::v1::{self, state::Name};
use mezzo_telemetry::chain;
use mezzo_types::dns_label;
use tokio::time::Instant;

use self::outbox::{Change, Outbox};
use crate::Replica;

/// Collects the changed DNS names of a round.
pub struct Names {
    framework_id: v1::FrameworkId,
    outbox: Outbox,
}

impl Names {
    /// Marks all published names for removal. The first round then updates the names that still
    /// exist.
    pub(crate) async fn load(
        replica: &Replica,
        lease: &Lease,
        framework_id: &v1::FrameworkId,
    ) -> Result<Self, StateError> {
        let mut outbox = Outbox::new(lease.published(framework_id).await?);
        // The empty name is `FRAMEWORK.mesos`.
        let ip = replica.flags.host().parse().unwrap_or(replica.flags.ip);
        let own = Name { addresses: vec![ip.to_string()], ..Name::default() };
        outbox.set(String::new(), (!ip.is_unspecified()).then_some(own));
        Ok(Self { framework_id: framework_id.clone(), outbox })
    }

    /// Publishes the records under `name`, or removes the name.
    pub fn set(&mut self, name: &str, records: Option<Name>) {
        let (label, records) = change_of(name, records);
        self.outbox.set(label, records);
    }

    /// Like [`set`](Self::set), for a change on which no call depends. It waits briefly for the
    /// name's next change.
    pub fn set_later(&mut self, name: &str, records: Option<Name>) {
        let (label, records) = change_of(name, records);
        self.outbox.set_later(label, records, Instant::now());
    }

    /// Revokes the removal of the names that end with `.domain`.
    pub fn keep_below(&mut self, domain: &str) {
        self.outbox.keep(&dns_label(&format!("x.{domain}")).split_off(1));
    }

    /// Returns the time at which [`flush`](Self::flush) has postponed work.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.outbox.deadline()
    }

    /// Sends the changes that are due. A change is sent again later if it fails, or if this future
    /// is dropped.
    pub(crate) async fn flush(&mut self, lease: &Lease) {
        let changes = self.outbox.start_due(Instant::now());
        let mut batches = vec![changes.as_slice()];
        while let Some(batch) = batches.pop() {
            let names = batch.iter().filter_map(|(_, name)| name.clone()).collect();
            let removed = batch.iter().filter(|(_, name)| name.is_none());
            let removed = removed.map(|(label, _)| label.clone()).collect();

            match lease.publish(&self.framework_id, names, removed).await {
                Ok(()) => {
                    for (label, _) in batch {
                        self.outbox.confirm(label, Instant::now());
                    }
                }
                // One name can fail a whole call, so find that name by halving.
                Err(error) if batch.len() > 1 && depends_on_content(&error) => {
                    batches.extend(batch.chunks(batch.len().div_ceil(2)));
                }
                Err(error) => {
                    let first = batch.first().map(|(label, _)| label.as_str());
                    tracing::warn!(error = %chain(&error), first, "could not publish DNS names");
                }
            }
        }
    }
}

fn change_of(name: &str, records: Option<Name>) -> Change {
    let label = dns_label(name);
    (label.clone(), records.map(|records| Name { name: label, ..records }))
}

fn depends_on_content(error: &StateError) -> bool {
    matches!(
        error,
        StateError::TooLarge(_) | StateError::Call(OperatorError::Refused { code: 400, .. })
    )
}
