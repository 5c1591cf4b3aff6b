//! Installs received snapshots and tracks sent snapshots.

use raft::Ready;
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType};

use super::Node;
use crate::effect::{Effect, Emit, Recipient};
use crate::error::LogError;
use crate::event::{LogEvent, StateHold};
use crate::fault::step;
use crate::membership::is_member;
use crate::spool::Spool;

impl Node {
    /// Installs a fully received snapshot, if raft still needs it.
    pub fn restore(&mut self, spool: Spool, emit: Emit<'_>) -> Result<(), LogError> {
        // Process all pending work first, because the raft `Ready` that carries the snapshot must
        // not contain entries.
        self.drive(emit)?;

        let header = spool.header().clone();
        let Recipient { to, from, term } = header.recipient;
        let snapshot = raft::eraftpb::Snapshot {
            metadata: Some(header.metadata.clone()),
            ..raft::eraftpb::Snapshot::default()
        };
        let mut message = Message { to, from, term, ..Message::default() };
        message.set_msg_type(MessageType::MsgSnapshot);
        message.snapshot = Some(snapshot);

        let is_valid = term > 0
            && from != raft::INVALID_ID
            && from != to
            && self.group().is_none_or(|group| group == header.group);
        if is_valid {
            self.received_snapshot = Some(spool);
            // If raft rejects the snapshot, treat the snapshot like a lost message.
            let _ = self.raw.step(message);
            self.after_step(from);
        }

        let outcome = self.drive(emit);
        // Drop the received snapshot in case raft did not install it. This frees the snapshot's
        // temporary file.
        self.received_snapshot = None;
        outcome
    }

    /// Reports the outcome of sending a snapshot.
    pub fn state_sent(&mut self, recipient: Recipient, is_complete: bool) {
        let Recipient { to, term, .. } = recipient;
        if !self.raw.mut_store().transfers.end(to, term, is_complete) {
            return;
        }
        let status = if is_complete { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        self.raw.report_snapshot(to, status);
    }

    /// Installs the received snapshot: replaces the application's state with the snapshot, and
    /// discards all log entries.
    pub(super) fn install(&mut self, ready: &Ready, emit: Emit<'_>) -> Result<(), LogError> {
        assert!(
            ready.entries().is_empty(),
            "raft must not deliver entries and a snapshot in the same round"
        );
        let metadata = ready.snapshot().metadata.clone().unwrap_or_default();
        let spool = self.received_snapshot.take().ok_or_else(|| LogError::Raft {
            reason: format!(
                "raft requested the installation of a snapshot at entry {}, but the snapshot's \
                 data was not received",
                metadata.index
            ),
        })?;

        step("state.restoring");
        let (hold, wait_for_release) = StateHold::new();
        emit(Effect::Event(LogEvent::Restoring { hold }));
        wait_for_release().map_err(|()| LogError::StateHeld)?;

        let store = self.raw.store().store().clone();
        // Flush the writes that the application has left in the store's buffer. Installing the
        // snapshot deletes the old state by key range, and that deletion must include these writes.
        store.write_and_sync(mezzo_store::Batch::new()).map_err(LogError::Write)?;
        step("state.released");
        step("state.synced");

        let batch = spool.read(&store).map_err(|error| LogError::Restore(error.into()))?;
        let conf_index = spool.header().conf_index;
        let group = spool.header().group;
        let index = metadata.index;
        step("state.installing");
        self.raw
            .mut_store()
            .install(metadata, conf_index, group, ready.hs(), batch)
            .map_err(LogError::Write)?;
        step("state.installed");
        drop(spool);
        step("state.let.go");

        self.delivered = index;
        self.applied = index;
        for token in self.pending.remove_up_to(index) {
            emit(Effect::Event(LogEvent::Uncertain { token }));
        }
        emit(Effect::Event(LogEvent::Restored { index }));
        self.notify_members(None, emit);
        step("state.restored");
        Ok(())
    }

    /// Forgets transfers to removed nodes, and transfers from a term that this node no longer
    /// leads.
    pub(super) fn forget_transfers(&mut self) {
        let is_leader = self.is_leader();
        let term = self.raw.raft.term;
        let members = self.raw.store().members().clone();
        self.raw
            .mut_store()
            .transfers
            .retain(term, |node_id| is_leader && is_member(&members, node_id));
    }
}
