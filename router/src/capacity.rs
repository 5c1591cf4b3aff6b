//! The division of the requests in progress among roles, apps and clients.
//!
//! Everything that needs a connection to a backend counts as a request: an HTTP/1 request, an
//! HTTP/2 stream, a held request, a WebSocket and a TCP connection. A role has a share of the
//! router, an app has a share of its role's share, and a client has a share of its app's share.
//!
//! Shares even out only as requests end, so a few holders of endless requests could leave nothing.
//! Each holder therefore has a small allowance. A request beyond it is a surplus, and yields to a
//! request that is within its allowance and would otherwise be refused.
//!
//! A route of several apps counts for the app whose id sorts first. A request beyond the share of
//! its role or app gets 503, and beyond the share of its client 429. A TCP route resets the
//! connection instead. Below 512 connections, there are no allowances.

use std::iter::zip;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use mezzo_limits::{Budget, fits_share, room_in_share};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Owner;
use crate::account::{Account, Usage};
use crate::alarm::Alarm;
use crate::client::Client;
use crate::error::ProxyError;
use crate::eviction::{Candidate, EvictionQueue, Group, Ticket};
use crate::limits::{ALLOWANCE_DIVISORS, REQUESTS_MIN, UNCOUNTED_DIVISOR};
use crate::network::Network;
use crate::overload::{Overload, Overloads};
use crate::table::Entry;

#[derive(Debug)]
pub(crate) struct Capacity {
    limit: usize,
    by_client: Mutex<Budget<Network>>,
    stalled: EvictionQueue,
    surplus: EvictionQueue,
}

/// Counts as one request in progress until it is dropped.
pub(crate) struct Permit {
    client: Rc<Client>,
    account: Arc<Account>,
    /// Set if the request counts towards its client's share.
    network: Option<Network>,
    as_stalled: Candidate,
    surplus: Surplus,
    /// `None` if the request is within all allowances.
    surplus_since: Option<Instant>,
    as_surplus: Candidate,
}

/// Tells whether a request exceeds the allowance of its client, of its app and of its role. It then
/// yields within its app, its role and the router, which is the order of [`groups_of`].
type Surplus = [bool; 3];

/// The holder of the share that a request would exceed.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Holder {
    Role,
    App,
    Client,
}

impl Capacity {
    pub(crate) fn new(connections: usize) -> Self {
        Capacity {
            limit: connections.max(REQUESTS_MIN),
            by_client: Mutex::default(),
            stalled: EvictionQueue::default(),
            surplus: EvictionQueue::default(),
        }
    }

    /// Counts a request. No lock covers both the check and the count, so each worker can exceed a
    /// share by one request.
    fn admit(
        &self,
        account: &Account,
        client: Option<Network>,
        overloads: &Overloads,
    ) -> Result<Surplus, ProxyError> {
        let usage = account.usage();
        let of_client = client.map_or(0, |client| self.by_client.lock().usage(&client));
        let surplus = self.surplus_of(usage, of_client);

        if let Err(holder) = self.check(usage, of_client) {
            let owner = account.owner.clone();
            if self.evict_stalled(account, of_client) {
                overloads.record(Overload::StalledRequests(owner));
            } else if let Some(group) = self.yielding_group(&owner, surplus) {
                // A flood is newer than the long sessions of a healthy app.
                if !self.has_vacated_place(account) && self.surplus.evict_newest(&group) {
                    account.record_eviction(usage);
                    overloads.record(Overload::SurplusRequests(owner));
                }
            } else {
                let (overload, error) = match holder {
                    Holder::Role => (Overload::RoleRequests(owner), ProxyError::Overloaded),
                    Holder::App => (Overload::AppRequests(owner), ProxyError::Overloaded),
                    Holder::Client => {
                        (Overload::ClientRequests(owner), ProxyError::TooManyRequests)
                    }
                };
                overloads.record(overload);
                return Err(error);
            }
        }

        account.start_request();
        if let Some(client) = client {
            self.by_client.lock().take(&client, 1);
        }
        Ok(surplus)
    }

    fn allowances(&self) -> [usize; 3] {
        ALLOWANCE_DIVISORS.map(|divisor| self.limit / divisor)
    }

    fn surplus_of(&self, usage: Usage, of_client: usize) -> Surplus {
        let [client, app, role] = self.allowances();
        [of_client >= client, usage.app >= app, usage.role >= role]
    }

    /// Checks that one more request fits all three shares.
    fn check(&self, usage: Usage, of_client: usize) -> Result<(), Holder> {
        let role_room = room_in_share(usage.role, self.limit.saturating_sub(usage.total));
        let app_room = room_in_share(usage.app, role_room);

        if app_room == 0 {
            // The app is the cause only if it has most of its role's requests.
            return Err(if usage.app > usage.role / 2 { Holder::App } else { Holder::Role });
        }
        // A share of the last place would be rounded down to nothing.
        if of_client > 0 && !fits_share(of_client, 1, app_room) {
            return Err(Holder::Client);
        }
        Ok(())
    }

    /// Evicts a stalled request, if only such requests are in the way. An app whose own backends
    /// hang thus cannot grow beyond its share at the expense of other apps' slow clients.
    fn evict_stalled(&self, account: &Account, of_client: usize) -> bool {
        let groups = groups_of(&account.owner);
        let [app, role, total] = groups.each_ref().map(|group| self.stalled.count(group));
        let usage = account.usage();
        let active = Usage {
            app: usage.app.saturating_sub(app),
            role: usage.role.saturating_sub(role),
            total: usage.total.saturating_sub(total),
        };

        self.check(active, of_client).is_ok()
            && groups.iter().any(|group| self.stalled.evict(group))
    }

    /// Finds the surplus of another client, app or role, but lets no holder outgrow its allowance.
    fn yielding_group(&self, owner: &Owner, newcomer: Surplus) -> Option<Group> {
        zip(groups_of(owner), newcomer)
            .take_while(|(_, is_surplus)| !is_surplus)
            .map(|(group, _)| group)
            .find(|group| self.surplus.count(group) > 0)
    }

    /// Returns whether the place from an earlier eviction is free again. The growth of other roles
    /// can leave a role far beyond its share, and each short request would then end a long request.
    fn has_vacated_place(&self, account: &Account) -> bool {
        // The upper bound keeps a role from returning to a size that it had long ago.
        let [_, app_allowance, _] = self.allowances();
        (1..=app_allowance).contains(&account.vacated_places())
            && account.usage().total < self.limit
    }

    fn offer_surplus(&self, owner: &Owner, surplus: Surplus) -> Ticket {
        let groups = zip(groups_of(owner), surplus)
            .filter_map(|(group, is_surplus)| is_surplus.then_some(group));
        self.surplus.join(groups.collect())
    }
}

/// Returns the groups of an owner's requests, from the narrowest to the widest.
fn groups_of(owner: &Owner) -> [Group; 3] {
    [Group::App(Arc::clone(&owner.app)), Group::Role(Arc::clone(&owner.role)), Group::All]
}

impl Permit {
    /// Admits a request to a route. Fails if a share is used up.
    pub(crate) fn take(client: &Rc<Client>, route: &Entry) -> Result<Self, ProxyError> {
        let capacity = &client.shared().capacity;
        let account = Arc::clone(&route.account.read());
        let is_crowded = account.usage().total >= capacity.limit / UNCOUNTED_DIVISOR;
        let network = (is_crowded && !client.is_trusted()).then(|| Network::of(client.address()));

        let surplus = capacity.admit(&account, network, &client.shared().overloads)?;
        client.add_permit();
        Ok(Permit {
            client: Rc::clone(client),
            account,
            network,
            as_stalled: Candidate::default(),
            surplus,
            surplus_since: surplus.contains(&true).then(Instant::now),
            as_surplus: Candidate::default(),
        })
    }

    /// Returns `Ready` once a new request has taken the place of this request.
    pub(crate) fn poll_evicted(
        &self,
        context: &mut Context<'_>,
        alarm: &mut Alarm,
        stalled_since: Option<Instant>,
    ) -> Poll<()> {
        let capacity = &self.client.shared().capacity;
        let owner = &self.account.owner;

        let offer = || capacity.stalled.join(groups_of(owner).into());
        if self.as_stalled.poll(context, alarm, stalled_since, offer).is_ready() {
            return Poll::Ready(());
        }

        // A request is in only one queue, so that it does not give its place away twice.
        let surplus_since = if self.as_stalled.has_ticket() { None } else { self.surplus_since };
        let offer = || capacity.offer_surplus(owner, self.surplus);
        self.as_surplus.poll(context, alarm, surplus_since, offer)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(network) = &self.network {
            self.client.shared().capacity.by_client.lock().release(network, 1);
        }
        self.account.end_request();
        self.client.remove_permit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::account::Accounts;

    fn accounts<const N: usize>(owners: [(&str, &str); N]) -> [Arc<Account>; N] {
        let mut accounts = Accounts::default();
        owners.map(|(role, app)| accounts.intern(&Owner { role: role.into(), app: app.into() }))
    }

    /// Admits requests until the first refusal, and returns their number.
    fn fill(capacity: &Capacity, account: &Account, client: Option<Network>) -> usize {
        let overloads = Overloads::default();
        (0..2000).take_while(|_| capacity.admit(account, client, &overloads).is_ok()).count()
    }

    #[test]
    fn greedy_apps_leave_room_in_their_role_and_for_other_roles() {
        let capacity = Capacity::new(1024);
        let accounts = accounts([("shop", "a"), ("shop", "b"), ("shop", "c"), ("bank", "d")]);

        let admitted = accounts.each_ref().map(|account| fill(&capacity, account, None));
        assert_eq!(admitted, [576, 144, 36, 150]);
        assert_eq!(capacity.check(accounts[0].usage(), 0), Err(Holder::App));
        assert_eq!(capacity.check(accounts[2].usage(), 0), Err(Holder::Role));
    }

    #[test]
    fn greedy_clients_leave_room_in_an_app() {
        let capacity = Capacity::new(1024);
        let [account] = accounts([("shop", "a")]);

        let clients = [1, 2, 3].map(|host| Some(Network::of([10, 0, 0, host].into())));
        assert_eq!(clients.map(|client| fill(&capacity, &account, client)), [432, 108, 27]);
    }

    #[test]
    fn small_app_gets_its_allowance_after_endless_requests_have_left_nothing() {
        let capacity = Capacity::new(1024);
        let overloads = Overloads::default();
        let mut accounts = Accounts::default();
        let mut account = |role: usize, app: usize| {
            let app = format!("/{role}/{app}").into();
            accounts.intern(&Owner { role: role.to_string().into(), app })
        };

        let mut requests = Vec::new();
        for number in 0..30 {
            let hung = account(number / 5, number % 5);
            while let Ok(surplus) = capacity.admit(&hung, None, &overloads) {
                requests.push((Arc::clone(&hung), surplus));
            }
        }
        let newcomers = [account(0, 5), account(6, 0)];
        assert_eq!(newcomers.each_ref().map(|small| fill(&capacity, small, None)), [0, 0]);

        let _tickets = Vec::from_iter(
            requests.iter().map(|(hung, surplus)| capacity.offer_surplus(&hung.owner, *surplus)),
        );
        assert_eq!(fill(&capacity, &account(0, 0), None), 0);
        assert_eq!(newcomers.each_ref().map(|small| fill(&capacity, small, None)), [16, 16]);
    }

    #[test]
    fn short_requests_reuse_the_place_of_one_evicted_request() {
        let capacity = Capacity::new(1024);
        let [chat, small, flooded] = accounts([("shop", "a"), ("shop", "b"), ("bank", "c")]);
        let sessions = fill(&capacity, &chat, None);
        let offer = |_| capacity.offer_surplus(&chat.owner, [false, true, true]);
        let _tickets = Vec::from_iter((0..sessions).map(offer));
        for _ in 0..336 {
            flooded.start_request();
        }

        for _ in 0..100 {
            capacity.admit(&small, None, &Overloads::default()).unwrap();
            small.end_request();
            if capacity.surplus.count(&Group::All) < chat.usage().app {
                chat.end_request();
            }
        }
        assert_eq!(chat.usage().app, sessions - 1);
    }

    #[test]
    fn flood_yields_before_older_sessions() {
        let capacity = Capacity::new(1024);
        let [chat, flooded, small] = accounts([("shop", "a"), ("shop", "b"), ("shop", "c")]);
        let _session = capacity.offer_surplus(&chat.owner, [true; 3]);
        let _flood = capacity.offer_surplus(&flooded.owner, [true; 3]);
        for _ in 0..room_in_share(0, 1024) {
            flooded.start_request();
        }

        capacity.admit(&small, None, &Overloads::default()).unwrap();
        assert_eq!(capacity.surplus.count(&Group::App("a".into())), 1);
    }

    #[test]
    fn app_at_its_own_limit_evicts_only_its_own_requests() {
        let capacity = Capacity::new(1024);
        let [full, other] = accounts([("shop", "a"), ("bank", "b")]);
        let stall = |account: &Account| capacity.stalled.join(groups_of(&account.owner).into());
        fill(&capacity, &full, None);

        other.start_request();
        let _older = stall(&other);
        assert_eq!(fill(&capacity, &full, None), 0);

        let _own = stall(&full);
        assert_eq!(fill(&capacity, &full, None), 1);
        assert_eq!(capacity.stalled.count(&Group::Role("bank".into())), 1);
    }
}
