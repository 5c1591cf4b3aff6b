//! DEMAND and REVIVE calls that may have to be repeated.
//!
//! A core sends these calls once for each change, and then waits for offers. A busy master refuses
//! calls with status 503 but keeps the subscription, so the core does not notice the loss.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_sdk::CallError;
use mezzo_sdk::v1::scheduler::Call;
use tokio::task::JoinSet;

use crate::postponed_roles::revive;

/// Pause before a refused call is repeated. The master does not report when it has room again.
const PAUSE: Duration = Duration::from_millis(500);

/// The last DEMAND and REVIVE of each role, until the master has answered them. Earlier calls are
/// never repeated, because they would undo later calls.
#[derive(Default)]
pub(crate) struct OfferRequests {
    last_serial: u64,
    /// The serial number and the call, by role.
    demands: BTreeMap<String, (u64, Call)>,
    /// The serial number, by role.
    revivals: BTreeMap<String, u64>,
    outcomes: JoinSet<Outcome>,
}

struct Outcome {
    serial: u64,
    must_repeat: bool,
}

impl OfferRequests {
    /// Records a DEMAND or REVIVE that was sent. The cores always name the roles of REVIVE.
    pub(crate) fn track(
        &mut self,
        call: Call,
        answer: impl Future<Output = Result<(), CallError>> + Send + 'static,
    ) {
        self.last_serial += 1;
        let serial = self.last_serial;
        if let Some(list) = &call.demand {
            let role = list.role.clone();
            self.demands.insert(role, (serial, call));
        } else if let Some(revival) = call.revive {
            self.revivals.extend(revival.roles.into_iter().map(|role| (role, serial)));
        }

        self.outcomes.spawn(async move {
            // After a lost connection, the core repeats its calls.
            let must_repeat = matches!(answer.await, Err(CallError::Refused { code: 503, .. }));
            if must_repeat {
                tokio::time::sleep(PAUSE).await;
            }
            Outcome { serial, must_repeat }
        });
    }

    /// Records that `roles` need no more offers.
    pub(crate) fn suppress(&mut self, roles: &[String]) {
        for role in roles {
            self.revivals.remove(role);
        }
    }

    /// Waits until a refused call is due. Send the returned call before any newer call. Returns
    /// `None` once all calls are settled. Cancel-safe.
    pub(crate) async fn next_refused(&mut self) -> Option<Call> {
        loop {
            let Ok(outcome) = self.outcomes.join_next().await? else { continue };
            let call = self.take(outcome.serial);
            if outcome.must_repeat && call.is_some() {
                return call;
            }
        }
    }

    /// Removes a call, and returns the part of it that no later call has replaced.
    fn take(&mut self, serial: u64) -> Option<Call> {
        let demand = self.demands.extract_if(.., |_, (sent, _)| *sent == serial).next();
        if let Some((_, (_, call))) = demand {
            return Some(call);
        }

        let revivals = self.revivals.extract_if(.., |_, sent| *sent == serial);
        let roles = Vec::from_iter(revivals.map(|(role, _)| role));
        (!roles.is_empty()).then(|| revive(roles))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};

    use mezzo_sdk::ServerKind;
    use mezzo_sdk::v1::scheduler::{Demand, call};

    use super::*;

    fn demand(role: &str, count: usize) -> Call {
        let demands = vec![Demand::default(); count];
        let list = call::Demands { role: role.to_owned(), demands, limit_offers: Some(true) };
        Call { demand: Some(Box::new(list)), ..Call::default() }
    }

    fn refusal(code: u32) -> Ready<Result<(), CallError>> {
        let server = ServerKind::Master;
        ready(Err(CallError::Refused { server, call: "CALL", code, message: String::new() }))
    }

    #[tokio::test]
    async fn repeats_only_the_last_demand_that_a_busy_master_refused() {
        let mut requests = OfferRequests::default();
        requests.track(demand("busy", 1), refusal(503));
        requests.track(demand("busy", 2), refusal(503));
        requests.track(demand("replaced", 1), refusal(503));
        requests.track(demand("replaced", 2), ready(Ok(())));
        requests.track(demand("invalid", 1), refusal(400));

        assert_eq!(requests.next_refused().await, Some(demand("busy", 2)));
        assert_eq!(requests.next_refused().await, None);
        assert!(requests.demands.is_empty());
    }

    #[tokio::test]
    async fn repeats_a_revival_for_the_roles_that_still_wait() {
        let mut requests = OfferRequests::default();
        requests.track(revive(vec!["bank".to_owned(), "shop".to_owned()]), refusal(503));
        requests.suppress(&["shop".to_owned()]);

        assert_eq!(requests.next_refused().await, Some(revive(vec!["bank".to_owned()])));
        assert_eq!(requests.next_refused().await, None);
    }
}
