//! Runs all invariant checkers and records the first violation.

use mezzo_master_core::Registry;
use mezzo_replicated_log::LogEvent;
use mezzo_replicated_log::simulation::check_promises;
use mezzo_store::Store;

use super::clients::Request;
use super::invariants::{OneLeaderPerTerm, RegistriesAgree, ResponsesMatchLog, StateMachineSafety};
use crate::invariants::Failure;

#[derive(Debug, Default)]
pub(crate) struct Monitor {
    pub(crate) leaders: OneLeaderPerTerm,
    pub(crate) log: StateMachineSafety,
    registries: RegistriesAgree,
    responses: ResponsesMatchLog,
    failure: Option<Failure>,
}

impl Monitor {
    pub(crate) fn record_leader(&mut self, member: u64, term: u64) {
        let result = self.leaders.record_leader(member, term);
        self.check(OneLeaderPerTerm::NAME, result);
    }

    /// Records a client request.
    pub(crate) fn record_request(&mut self, token: u64, request: &Request) {
        match request {
            Request::Read => self.responses.record_read_request(token, self.log.last_index()),
            Request::Propose(payload) => self.responses.record_proposal(token, payload),
        }
    }

    /// Checks an event that the replicated log delivered to `member`. `previous` is the index of
    /// the previous entry that the member received.
    pub(crate) fn check_event(&mut self, member: u64, previous: u64, event: &LogEvent) {
        let result = match event {
            LogEvent::Committed { index, term, payload, token } => {
                let is_new = *index > self.log.last_index();
                let result = self.log.record_commit(member, previous, *index, *term, payload);
                self.check(StateMachineSafety::NAME, result);
                self.responses.record_commit(*index, payload, *token, is_new)
            }
            LogEvent::Dropped { token, .. } => self.responses.record_refusal(*token),
            LogEvent::ReadIndex { token, index } => self.responses.check_read(
                *token,
                *index,
                previous,
                self.log.last_index_up_to(*index),
            ),
            _ => return,
        };
        self.check(ResponsesMatchLog::NAME, result);
    }

    /// Checks that `member` has persisted in `store` the state that this outgoing raft message
    /// reports, such as a vote.
    pub(crate) fn check_message(&mut self, member: u64, store: &Store, message: &[u8]) {
        let result = check_promises(store, message);
        self.check("written-before-sent", result.map_err(|detail| format!("{member}: {detail}")));
    }

    /// Checks a member's applied index after it has installed a snapshot. The new applied index
    /// `after` must lie between the old applied index `before` and the snapshot's `index`.
    pub(crate) fn check_restored(&mut self, member: u64, before: u64, after: u64, index: u64) {
        if !(before..=index).contains(&after) {
            let detail = format!(
                "member {member} had applied entry {before} and installed a snapshot up to entry {index}, but its \
                 applied index is {after}"
            );
            self.fail(RegistriesAgree::NAME, detail);
        }
    }

    pub(crate) fn check_registry(&mut self, member: u64, index: u64, registry: &Registry) {
        let result = self.registries.check_registry(member, index, registry);
        self.check(RegistriesAgree::NAME, result);
    }

    fn check(&mut self, name: &str, result: Result<(), String>) {
        if let Err(detail) = result {
            self.fail(name, detail);
        }
    }

    pub(crate) fn fail(&mut self, name: &str, detail: String) {
        self.failure.get_or_insert(Failure { name: name.to_owned(), detail });
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }
}
