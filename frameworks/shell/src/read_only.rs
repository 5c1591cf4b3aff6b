//! Terms during which the leading master's disk is full.
//!
//! A core whose changes cannot be stored is ahead of its records, and must not be shown. So the
//! term ends, as in a crash, and a *read-only* term starts from the stored state. That term refuses
//! changes and launches nothing, but follows the tasks, so that reads, routes and names stay
//! current. Its writes are discarded. When the disk has space again, the read-only term ends too,
//! and reconciliation tells the next term what has happened.

use std::collections::HashSet;
use std::time::Duration;

use mezzo_sdk::Event;
use mezzo_sdk::state::Lease;
use mezzo_sdk::v1::scheduler::Call;
use mezzo_types::is_terminal;
use tokio::time::Instant;

/// Time for which a normal term outlasts a full disk. A leading master that has a successor hands
/// over sooner.
const GRACE: Duration = Duration::from_millis(3500);

/// Completes when a normal term must give way to a read-only term, or the reverse.
pub(crate) async fn end_of_term(mut lease: Lease, is_read_only: bool) {
    let mut full_since = None;
    loop {
        lease.renewed().await;
        if lease.disk_shortage().is_none() {
            full_since = None;
        } else if full_since.is_none() {
            full_since = Some(Instant::now());
        }

        let has_ended = match full_since {
            Some(since) => !is_read_only && since.elapsed() >= GRACE,
            None => is_read_only,
        };
        if has_ended {
            return;
        }
    }
}

/// Selects the calls that need no stored change.
#[derive(Default)]
pub(crate) struct CallFilter {
    /// The UUIDs of this round's updates of tasks that have not ended.
    live_updates: HashSet<Vec<u8>>,
}

impl CallFilter {
    pub(crate) fn observe(&mut self, event: &Event) {
        if let Event::Update(status) = event
            && !is_terminal(status.state())
        {
            self.live_updates.extend(status.uuid.as_deref().map(<[u8]>::to_vec));
        }
    }

    /// Returns whether a read-only term may send `call`. An update of a live task is acknowledged,
    /// because the agent would hold back the task's later updates, and reconciliation repeats the
    /// content. A task's end stays unacknowledged for the next term.
    pub(crate) fn allows(&self, call: &Call) -> bool {
        match &call.acknowledge {
            Some(acknowledge) => self.live_updates.contains(&acknowledge.uuid[..]),
            None => call.reconcile.is_some() || call.decline.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::scheduler::call::Acknowledge;
    use mezzo_sdk::v1::{TaskState, TaskStatus};

    use super::*;

    #[test]
    fn neither_kills_launches_nor_confirms_an_end() {
        let mut filter = CallFilter::default();
        assert!(!filter.allows(&Call { kill: Some(Default::default()), ..Call::default() }));
        assert!(!filter.allows(&Call { accept: Some(Default::default()), ..Call::default() }));

        for (uuid, state, is_allowed) in
            [("a", TaskState::TaskRunning, true), ("b", TaskState::TaskFinished, false)]
        {
            let status = TaskStatus {
                state: state.into(),
                uuid: Some(uuid.into()),
                ..TaskStatus::default()
            };
            filter.observe(&Event::Update(status));
            let acknowledge = Some(Acknowledge { uuid: uuid.into(), ..Acknowledge::default() });
            assert_eq!(filter.allows(&Call { acknowledge, ..Call::default() }), is_allowed);
        }
    }
}
