//! Tests through the public interface, with a follower that applies the leader's log.

mod names;
mod store;

use std::time::Duration;

use mezzo_master_core::ViewChange;
use mezzo_proto::storage::v1::Counters;
use mezzo_proto::v1::state::call::Call as Kind;
use mezzo_proto::v1::state::{Call, Response};
use mezzo_types::Now;

use crate::{Effect, State, StateError};

#[derive(Default)]
struct Masters {
    leader: State,
    follower: State,
    now: Now,
    commands: usize,
    ended_leases: Vec<u64>,
}

impl Masters {
    fn new() -> Self {
        let mut masters = Self::default();
        masters.fail_over();
        masters
    }

    fn fail_over(&mut self) {
        self.leader = std::mem::take(&mut self.follower);
        self.leader.lead(self.now, &Counters::default());
    }

    fn advance(&mut self, seconds: u64) {
        self.now = self.now.advanced(Duration::from_secs(seconds));
    }

    fn call_as(&mut self, principal: &str, epoch: u64, kind: Kind) -> Result<Response, StateError> {
        let call = Call { namespace: "n".to_owned(), epoch, call: Some(kind) };
        let result = self.leader.call(self.now, Some(principal), call);
        self.replicate();
        result
    }

    fn call(&mut self, epoch: u64, kind: Kind) -> Response {
        self.call_as("ann", epoch, kind).expect("the call should be valid")
    }

    fn observe(&mut self, change: &ViewChange) {
        self.leader.observe(change);
        self.follower.observe(change);
        self.replicate();
    }

    fn replicate(&mut self) {
        while let Some(effect) = self.leader.poll_effect() {
            match effect {
                Effect::Persist(put) => {
                    for record in &put.records {
                        self.follower.apply(record);
                    }
                    self.commands += 1;
                }
                Effect::LeaseEnded { epoch } => self.ended_leases.push(epoch),
            }
        }
    }
}
