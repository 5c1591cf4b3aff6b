//! The scheduler's subscription to the master.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use mezzo_sdk::state::Lease;
use mezzo_sdk::v1::scheduler::Call;
use mezzo_sdk::{Acknowledgement, CallError, Calls, ConnectError, Event, Events, Scheduler, v1};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Replica;
use crate::denied_roles::subscribe_to_allowed;
use crate::offer_requests::OfferRequests;
use crate::postponed_roles::PostponedRoles;
use crate::read_only::CallFilter;

/// Time for which a new leader tries to subscribe before it lets another copy try.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(30);

/// Bounds of the pause between attempts to subscribe. Failed instances are not replaced in the
/// meantime.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Maximum time for which requests delay a kill; a WebSocket may never end. It is below the time
/// after which the core repeats a kill, so the core's limit on unanswered kills also limits the
/// delayed kills.
const KILL_DELAY_MAX: Duration = Duration::from_secs(20);

/// Pause before an update of the roles is repeated. The master does not report when its disk has
/// space again.
const ROLES_PAUSE: Duration = Duration::from_secs(2);

/// Maximum time for which a round waits for offers: twice the masters' default
/// `--allocation-interval`.
const OFFERS_WAIT: Duration = Duration::from_millis(10);

/// The master's answer to a call that was sent.
type Answer = BoxFuture<'static, Result<(), CallError>>;

#[derive(Debug, PartialEq)]
pub(crate) enum Outgoing {
    Call(Call),
    Roles { roles: Vec<String>, suppressed: Vec<String> },
}

/// Collects the calls of a round.
pub struct Connection {
    pub(crate) events: Events,
    calls: Calls,
    info: v1::FrameworkInfo,
    /// Roles that the masters' ACLs deny the scheduler.
    denied_roles: BTreeSet<String>,
    /// The update of the roles that the master has refused for now, with the time of the next
    /// attempt.
    postponed: Option<(Instant, PostponedRoles)>,
    pub(crate) offer_requests: OfferRequests,
    /// Calls of the current round.
    outbox: Vec<Outgoing>,
    /// The recipients of the answers to the commits in `outbox`, by the commit's id.
    commit_watchers: BTreeMap<String, oneshot::Sender<Answer>>,
    delayed_kills: JoinSet<()>,
    /// `Some` in a read-only term.
    pub(crate) filter: Option<CallFilter>,
}

impl Connection {
    pub(crate) async fn open(
        replica: &Replica,
        lease: &Lease,
        mut info: v1::FrameworkInfo,
        is_read_only: bool,
    ) -> Result<Self, ConnectError> {
        let id = info.id.take();
        info.hostname = Some(replica.flags.host());
        info.webui_url = Some(replica.url());
        info.principal = replica.principal.as_ref().map(ToString::to_string);
        info.failover_timeout = Some(replica.flags.failover_timeout.as_secs_f64());

        let subscribe = |id| {
            Scheduler::new(&replica.flags.master, v1::FrameworkInfo { id, ..info.clone() })
                .identity(replica.identity.clone())
                .lease(lease)
                .acknowledgement(Acknowledgement::Manual)
                .suppressed_roles(&info.roles)
                .backoff(PAUSE_MIN, PAUSE_MAX)
                .start_timeout(SUBSCRIBE_TIMEOUT)
                .start()
        };
        let (calls, events) = match subscribe(id).await {
            Err(error) if error.is_framework_removed() => {
                tracing::warn!(%error, "subscribing as a new framework to start all tasks again");
                subscribe(None).await?
            }
            subscribed => subscribed?,
        };

        Ok(Self {
            events,
            calls,
            info,
            denied_roles: BTreeSet::new(),
            postponed: None,
            offer_requests: OfferRequests::default(),
            outbox: Vec::new(),
            commit_watchers: BTreeMap::new(),
            delayed_kills: JoinSet::new(),
            filter: is_read_only.then(CallFilter::default),
        })
    }

    pub(crate) fn framework_id(&self) -> &v1::FrameworkId {
        self.calls.framework_id()
    }

    pub fn push_call(&mut self, call: Call) {
        self.outbox.push(Outgoing::Call(call));
    }

    /// Returns the reason why the master refuses a COMMIT of this round for good. No event reports
    /// that. The result is `None` for any other outcome.
    pub fn watch_commit(&mut self, id: String) -> impl Future<Output = Option<String>> + use<> {
        let (watcher, sent) = oneshot::channel();
        self.commit_watchers.insert(id, watcher);
        async move {
            match sent.await.ok()?.await {
                Err(CallError::Refused { code: 400 | 403 | 413, message, .. }) => Some(message),
                _ => None,
            }
        }
    }

    /// Sends `calls` at once, and waits briefly for the next event, which usually has the offers.
    /// DEMAND and REVIVE confirm no change, so they need not wait until the round is stored.
    pub async fn request_offers(&mut self, calls: Vec<Call>) -> Option<Event> {
        for call in calls {
            self.send_now(call).await;
        }
        // The next call of `next` repeats an error.
        tokio::time::timeout(OFFERS_WAIT, self.events.next()).await.ok()?.ok()
    }

    /// Sends `kill` when `requests` have ended, or after 20 seconds.
    pub fn kill_after(&mut self, requests: BoxFuture<'static, ()>, kill: Call) {
        if self.filter.is_some() {
            return;
        }
        while self.delayed_kills.try_join_next().is_some() {}
        let calls = self.calls.clone();
        self.delayed_kills.spawn(async move {
            let _ = tokio::time::timeout(KILL_DELAY_MAX, requests).await;
            calls.queue(kill).await;
        });
    }

    pub fn push_roles(&mut self, roles: Vec<String>, suppressed: Vec<String>) {
        self.outbox.push(Outgoing::Roles { roles, suppressed });
    }

    /// Returns the time at which [`flush`](Self::flush) has calls to repeat.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.postponed.as_ref().map(|(due, _)| *due)
    }

    /// Sends the calls of a round in order. The core repeats the calls that get lost.
    pub(crate) async fn flush(&mut self) {
        if let Some(filter) = self.filter.as_mut().map(std::mem::take) {
            self.outbox
                .retain(|outgoing| matches!(outgoing, Outgoing::Call(call) if filter.allows(call)));
        }
        if let Some((_, postponed)) = self.postponed.take_if(|(due, _)| *due <= Instant::now()) {
            self.outbox.splice(..0, postponed.into_calls());
        }
        for outgoing in std::mem::take(&mut self.outbox) {
            self.send_outgoing(outgoing).await;
        }
        self.commit_watchers.clear();
    }

    /// Sends `call` ahead of the calls of the round.
    pub(crate) async fn send_now(&mut self, call: Call) {
        self.send_outgoing(Outgoing::Call(call)).await;
    }

    async fn send_outgoing(&mut self, outgoing: Outgoing) {
        if let Some((_, postponed)) = &mut self.postponed
            && let Outgoing::Call(call) = &outgoing
        {
            postponed.observe(call);
        }
        match outgoing {
            Outgoing::Call(call) if call.demand.is_some() => self.send_demands(call).await,
            Outgoing::Call(call) => self.send(call).await,
            Outgoing::Roles { roles, suppressed } => self.set_roles(roles, &suppressed).await,
        }
    }

    async fn send(&mut self, mut call: Call) {
        let revived = call.revive.as_mut().map(|revive| &mut revive.roles);
        let roles = revived.or(call.suppress.as_mut().map(|suppress| &mut suppress.roles));
        // An empty list stands for all roles.
        if let Some(roles) = roles.filter(|roles| !roles.is_empty()) {
            roles.retain(|role| !self.denied_roles.contains(role));
            if roles.is_empty() {
                return;
            }
        }

        if let Some(suppress) = &call.suppress {
            self.offer_requests.suppress(&suppress.roles);
        }
        if call.revive.is_some() {
            self.send_offer_request(call).await;
        } else if let Some(commit) = &call.commit
            && let Some(watcher) = self.commit_watchers.remove(&commit.id)
        {
            let _ = watcher.send(self.calls.pipeline(call).await.boxed());
        } else {
            self.calls.queue(call).await;
        }
    }

    async fn send_offer_request(&mut self, call: Call) {
        let answer = self.calls.pipeline(call.clone()).await;
        self.offer_requests.track(call, answer);
    }

    /// Sends a list of demands. The master may refuse a regular expression or its cost, and would
    /// then keep the previous list. The list is therefore repeated without constraints, which rules
    /// out preemption for those demands.
    async fn send_demands(&mut self, mut call: Call) {
        let Some(list) = &call.demand else { return };
        if self.denied_roles.contains(&list.role) {
            return;
        }

        if list.demands.iter().any(|demand| demand.constraints.is_some()) {
            let answer = self.calls.call(call.clone()).await;
            let Err(error @ CallError::Refused { code: 400 | 413, .. }) = &answer else {
                self.offer_requests.track(call, std::future::ready(answer));
                return;
            };
            tracing::warn!(role = list.role, %error, "stating demands without their constraints");
            for demand in call.demand.iter_mut().flat_map(|list| &mut list.demands) {
                if demand.constraints.take().is_some() {
                    demand.preempt = None;
                    demand.max_offers = None;
                }
            }
        }

        self.send_offer_request(call).await;
    }

    /// Subscribes to as many of `roles` as the master allows, so that a denied role does not stop
    /// other roles.
    async fn set_roles(&mut self, roles: Vec<String>, suppressed: &[String]) {
        self.denied_roles.clear();
        self.postponed = None;
        self.offer_requests.suppress(suppressed);

        let calls = &self.calls;
        let info = &self.info;
        let update = |roles: Vec<String>| {
            let suppressed =
                suppressed.iter().filter(|role| roles.contains(role)).cloned().collect();
            calls.update_framework(v1::FrameworkInfo { roles, ..info.clone() }, suppressed, None)
        };

        let outcome = subscribe_to_allowed(&roles, update).await;
        match outcome {
            Ok(denied) => self.denied_roles = denied,
            Err(error @ CallError::Refused { .. }) => {
                tracing::warn!(%error, "could not update the framework's roles; trying again");
                let postponed = PostponedRoles::new(roles, suppressed);
                self.postponed = Some((Instant::now() + ROLES_PAUSE, postponed));
            }
            // After a lost connection, the core sends the roles again.
            Err(_) => {}
        }
    }
}
