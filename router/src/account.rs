//! The numbers of requests in progress, by app and by role.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::Owner;

/// The counters that the routes of an app share.
#[derive(Debug)]
pub(crate) struct Account {
    pub(crate) owner: Owner,
    app: AtomicUsize,
    role: Arc<RoleCounters>,
    total: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct RoleCounters {
    requests: AtomicUsize,
    /// Number of requests when one of them last replaced a surplus request.
    at_eviction: AtomicUsize,
}

/// Numbers of requests. Each includes the one before.
#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) app: usize,
    pub(crate) role: usize,
    pub(crate) total: usize,
}

/// The accounts that a route or a request uses. A role thus cannot shed its open requests by
/// removing its routes and adding them again.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    by_owner: HashMap<Owner, Arc<Account>>,
    roles: HashMap<Arc<str>, Arc<RoleCounters>>,
    total: Arc<AtomicUsize>,
    /// Number of accounts at which the unused entries are removed.
    sweep_at: usize,
}

impl Account {
    pub(crate) fn usage(&self) -> Usage {
        let [app, role, total] = self.counters().map(|counter| counter.load(Relaxed));
        Usage { app, role, total }
    }

    pub(crate) fn start_request(&self) {
        for counter in self.counters() {
            counter.fetch_add(1, Relaxed);
        }
    }

    pub(crate) fn end_request(&self) {
        for counter in self.counters() {
            counter.fetch_sub(1, Relaxed);
        }
    }

    pub(crate) fn record_eviction(&self, usage: Usage) {
        self.role.at_eviction.store(usage.role, Relaxed);
    }

    /// Returns the number of requests by which the role has shrunk since [`Self::record_eviction`].
    pub(crate) fn vacated_places(&self) -> usize {
        self.role.at_eviction.load(Relaxed).saturating_sub(self.role.requests.load(Relaxed))
    }

    fn counters(&self) -> [&AtomicUsize; 3] {
        [&self.app, &self.role.requests, &self.total]
    }
}

impl Accounts {
    /// Returns the account of an owner, and creates it if necessary.
    pub(crate) fn intern(&mut self, owner: &Owner) -> Arc<Account> {
        if let Some(account) = self.by_owner.get(owner) {
            return Arc::clone(account);
        }

        if self.by_owner.len() >= self.sweep_at {
            self.by_owner.retain(|_, account| Arc::strong_count(account) > 1);
            self.roles.retain(|_, counter| Arc::strong_count(counter) > 1);
            self.sweep_at = 2 * self.by_owner.len();
        }

        let account = Arc::new(Account {
            owner: owner.clone(),
            app: AtomicUsize::new(0),
            role: Arc::clone(self.roles.entry(Arc::clone(&owner.role)).or_default()),
            total: Arc::clone(&self.total),
        });
        self.by_owner.insert(owner.clone(), Arc::clone(&account));
        account
    }
}
