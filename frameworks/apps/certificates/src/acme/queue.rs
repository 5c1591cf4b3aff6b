//! Decides which hosts have a record, and whose order runs next.

use std::collections::{BTreeMap, VecDeque};

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_limits::Shares;

use super::quotas::DueOrder;
use super::{Acme, Host};
use crate::CertificateJob;
use crate::records::{Journal, host_key};

/// Maximum number of hosts with a record. The top-level groups get shares of this number. At the
/// limit, the certificates of removed routes are deleted, and then new hosts get no certificate.
const HOSTS_MAX: usize = 2000;
/// Maximum number of jobs that run at the same time. Renewals go first, and failed hosts last.
const JOBS_MAX: usize = 4;

/// The hosts that routes need a certificate from ACME for, with their tenants.
type Wanted<'a> = BTreeMap<&'a String, &'a PathId>;

impl Acme {
    /// Starts the jobs that are due, and returns the time at which the next job becomes due.
    pub fn review(
        &mut self,
        now: Timestamp,
        wanted: &Wanted<'_>,
        journal: &mut Journal,
        jobs: &mut VecDeque<CertificateJob>,
    ) -> Option<Timestamp> {
        self.admit(wanted);
        self.prune(now, wanted, journal);
        self.quotas.expire(now, journal);
        self.waits.clear();
        let account = self.enabled_account()?.clone();

        let mut due = Vec::new();
        let mut deadlines = Vec::new();
        for (name, host) in &mut self.hosts {
            if wanted.contains_key(name)
                && account.allows(name)
                && !self.running.contains_key(name)
                && journal.refusal(&host_key(name)).is_none()
            {
                host.clamp_times(now);
                match host.due(&account.settings.directory) {
                    time if time > now => deadlines.push(time),
                    _ => due.push(name.clone()),
                }
            }
        }

        self.sort_by_priority(&mut due, wanted);
        for host in due {
            let order = self.hosts[&host].order.clone();
            let settings = &account.settings;
            let is_renewal = self.hosts[&host].has_certificate_from(&settings.directory);
            let request = DueOrder { host: &host, tenant: wanted[&host], settings, is_renewal };

            if order.is_none()
                && let Some(wait) = self.quotas.wait(&request)
            {
                deadlines.push(wait.until);
                self.waits.insert(host, wait);
                continue;
            }
            if self.running.len() >= JOBS_MAX {
                continue;
            }

            if order.is_none() {
                self.quotas.charge(now, &request, journal);
            }
            self.running.insert(host.clone(), self.generation);
            let account = account.clone();
            jobs.push_back(match order {
                Some(order) => CertificateJob::Finish { host, account, order },
                None => CertificateJob::Open { host, account },
            });
        }

        deadlines.into_iter().min()
    }

    /// Gives each new host a record, as far as its tenant's share allows.
    fn admit(&mut self, wanted: &Wanted<'_>) {
        self.refused.clear();
        let mut shares = Shares::new(HOSTS_MAX);
        for tenant in self.hosts.keys().filter_map(|name| wanted.get(name)) {
            shares.take(tenant, 1);
        }

        for (&name, tenant) in wanted {
            if self.hosts.contains_key(name) || self.obstacle(name).is_some() {
                continue;
            }
            if let Err(excess) = shares.check(tenant, 1) {
                self.refused.insert(name.clone(), excess);
            } else {
                shares.take(tenant, 1);
                self.hosts.insert(name.clone(), Host::default());
            }
        }
    }

    /// Keeps the records of removed routes as long as possible, because authorities limit equal
    /// certificates.
    fn prune(&mut self, now: Timestamp, wanted: &Wanted<'_>, journal: &mut Journal) {
        let mut unused = Vec::new();
        for (name, host) in &self.hosts {
            if !wanted.contains_key(name)
                && !self.running.contains_key(name)
                && !host.awaits_revocation()
            {
                unused.push((host.useful_until(), name.clone()));
            }
        }

        unused.sort();
        for (useful_until, name) in unused {
            if useful_until < now || self.hosts.len() > HOSTS_MAX {
                self.hosts.remove(&name);
                journal.delete(host_key(&name));
            }
        }
    }

    /// Failed hosts come last and take turns, so that they starve no other host. Otherwise open
    /// orders precede renewals, and renewals precede first orders. Then the tenants with the fewest
    /// due hosts go first, so that a flood of routes delays only its own tenant.
    fn sort_by_priority(&self, due: &mut [String], wanted: &Wanted<'_>) {
        let mut counts: BTreeMap<&PathId, usize> = BTreeMap::new();
        for name in due.iter() {
            *counts.entry(wanted[name]).or_default() += 1;
        }
        due.sort_by_cached_key(|name| {
            let host = &self.hosts[name];
            (
                host.last_failure(),
                host.order.is_none(),
                host.issued.is_none(),
                counts[wanted[name]],
                host.useful_until(),
            )
        });
    }
}
