//! `responses-match-log`: the log's answers match its content.
//!
//! - A proposal is committed at most once, and its proposer is notified of exactly that entry.
//! - A refused proposal is never committed.
//! - A read sees all entries that were committed when it was requested.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct ResponsesMatchLog {
    /// Payloads of unanswered proposals, by request id (token).
    proposed: BTreeMap<u64, Vec<u8>>,
    committed: BTreeSet<Vec<u8>>,
    refused: BTreeSet<Vec<u8>>,
    /// For each pending read, by request id (token): the index of the last committed entry when the
    /// read was requested.
    reads: BTreeMap<u64, u64>,
}

impl ResponsesMatchLog {
    pub(crate) const NAME: &str = "responses-match-log";

    pub(crate) fn record_proposal(&mut self, token: u64, payload: &[u8]) {
        self.proposed.insert(token, payload.to_vec());
    }

    /// Records a read request. `last_committed` is the index of the last committed entry.
    pub(crate) fn record_read_request(&mut self, token: u64, last_committed: u64) {
        self.reads.insert(token, last_committed);
    }

    /// Records that a member received a committed entry. `token` is the request id if this member
    /// proposed the entry. `is_new` is true if no member has received the entry before.
    ///
    /// # Errors
    /// Fails if the payload was refused, was already committed, or belongs to another proposal.
    pub(crate) fn record_commit(
        &mut self,
        index: u64,
        payload: &[u8],
        token: Option<u64>,
        is_new: bool,
    ) -> Result<(), String> {
        if self.refused.contains(payload) {
            return Err(format!("entry {index} was refused before it was committed"));
        }
        if is_new && !self.committed.insert(payload.to_vec()) {
            return Err(format!("entry {index} was committed before, at another index"));
        }
        let Some(token) = token else { return Ok(()) };
        let proposed = self.proposed.remove(&token).filter(|proposed| proposed == payload);
        proposed
            .map(drop)
            .ok_or_else(|| format!("entry {index} differs from the payload of proposal {token}"))
    }

    /// Records a refusal.
    ///
    /// # Errors
    /// Fails if the proposal was committed.
    pub(crate) fn record_refusal(&mut self, token: u64) -> Result<(), String> {
        self.reads.remove(&token);
        // If the token is not that of a proposal, a read or a membership change was refused. Those
        // need no check.
        let Some(payload) = self.proposed.remove(&token) else { return Ok(()) };
        if self.committed.contains(&payload) {
            return Err(format!("proposal {token} is refused, but was committed"));
        }
        self.refused.insert(payload);
        Ok(())
    }

    /// Checks the answer to the read request `token`.
    ///
    /// - `index` is the log index at which the read was served.
    /// - `delivered` is the index up to which the serving member has received committed entries.
    /// - `last` is the index of the last committed entry at or before `index`.
    ///
    /// # Errors
    /// Fails if `index` is before an entry that was already committed when the read was requested,
    /// or if the member has not received the entry `last` yet.
    pub(crate) fn check_read(
        &mut self,
        token: u64,
        index: u64,
        delivered: u64,
        last: u64,
    ) -> Result<(), String> {
        match self.reads.remove(&token) {
            Some(committed) if index < committed => {
                Err(format!("read {token} at entry {index} misses entry {committed}"))
            }
            Some(_) if delivered < last => Err(format!(
                "read {token} is answered before entry {last}, which it depends on, was delivered"
            )),
            Some(_) => Ok(()),
            None => Err(format!("read {token} was answered before, or never asked for")),
        }
    }
}
