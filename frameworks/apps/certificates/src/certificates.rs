//! The state machine, which passes inputs to its parts.

mod choice;
mod status;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::certificates::AcmeSettings;
use mezzo_apps_model::{PathId, Route, Timestamp};
use mezzo_router_protocol::{CertificateSet, CertificateUpdate};

use crate::acme::{Acme, AcmeSite};
use crate::copies::SecretCopies;
use crate::demand::Demand;
use crate::handovers::CertificateHandovers;
use crate::records::{CertificateRecord, Journal, host_key};
use crate::{
    Account, CertificateJob, CopyError, Harm, JobOutcome, NothingToReissue, SecretCopy, SecretId,
};

/// Maximum time between two reviews. Certificates follow the wall clock, whose jumps no timer
/// reports.
const REVIEW_INTERVAL: Duration = Duration::from_mins(5);

/// The certificates of all routes, during one term of the leading scheduler.
#[derive(Default)]
pub struct Certificates {
    demand: Demand,
    acme: Acme,
    copies: SecretCopies,
    handovers: CertificateHandovers,
    journal: Journal,
    jobs: VecDeque<CertificateJob>,
    /// The reason why nothing can be stored.
    suspension: Option<String>,
    is_recovering: bool,
    published: CertificateSet,
    /// The times of the last and the next review. `None` after an input.
    reviews: Option<(Timestamp, Timestamp)>,
}

impl Certificates {
    /// Adds a stored record. The value is empty if the masters could not decrypt it.
    pub fn restore(&mut self, key: String, value: &[u8]) {
        self.reviews = None;
        self.journal.unreadable.remove(&key);

        match serde_json::from_slice(value) {
            Ok(CertificateRecord::Account { account, is_enabled, former }) => {
                self.acme.account = Some(account);
                self.acme.is_enabled = is_enabled;
                self.acme.former_accounts = former;
            }
            Ok(CertificateRecord::Pace(_)) => {}
            Ok(CertificateRecord::Quota(quota, charges)) => {
                self.acme.quotas.restore(quota, charges)
            }
            Ok(CertificateRecord::Host(name, host)) => {
                self.acme.hosts.insert(name, host);
            }
            Ok(CertificateRecord::Secret(id, copy)) => {
                self.copies.restore(key, id, copy, &mut self.journal)
            }
            Ok(CertificateRecord::Handover(host, handover)) => {
                self.handovers.active.insert(host, handover);
            }
            // The error could quote a private key.
            Err(_) => {
                self.journal.unreadable.insert(key);
            }
        }
    }

    /// Returns the keys of the records that [`restore`](Self::restore) could not use.
    pub fn unreadable_records(&self) -> &BTreeSet<String> {
        &self.journal.unreadable
    }

    /// Postpones all writes and jobs while there is a `reason`. The known certificates keep
    /// serving.
    pub fn set_suspension(&mut self, reason: Option<String>) {
        self.suspension = reason;
        self.reviews = None;
    }

    /// Returns the reason why writes and jobs are postponed.
    pub fn suspension(&self) -> Option<&str> {
        self.suspension.as_deref()
    }

    /// Sets whether the routers may have routes that the scheduler lacks, as after a restore from a
    /// backup.
    pub fn set_recovering(&mut self, is_recovering: bool) {
        if self.is_recovering != is_recovering {
            self.is_recovering = is_recovering;
            self.reviews = None;
        }
    }

    /// Replaces the stored routes of an app. Only these routes cause orders.
    pub fn set_routes(&mut self, app: &PathId, role: &str, routes: &[Route]) {
        if self.demand.set(app, role, routes) {
            self.reviews = None;
        }
    }

    /// Returns the settings while ACME is on.
    pub fn acme_settings(&self) -> Option<&AcmeSettings> {
        Some(&self.acme.enabled_account()?.settings)
    }

    /// Returns the last account, even while ACME is off.
    pub fn account(&self) -> Option<&Account> {
        self.acme.account.as_ref()
    }

    /// Returns the current or former account at an authority.
    pub fn account_at(&self, directory: &str) -> Option<&Account> {
        self.acme.account_at(directory)
    }

    /// Checks new settings, or with `None` the end of ACME.
    ///
    /// # Errors
    /// A host with a valid certificate would lose its renewals, or move to another authority.
    pub fn check_acme_change(
        &self,
        new: Option<&AcmeSettings>,
        now: Timestamp,
    ) -> Result<(), Harm> {
        let hosts = BTreeSet::from_iter(self.acme.hosts.keys().chain(self.handovers.active.keys()));
        let sites = hosts.into_iter().filter_map(|host| self.site(host, now));
        Harm::check(self.acme_settings(), new, sites)
    }

    /// Replaces the certificates from ACME of one host or all hosts, and then revokes all their
    /// predecessors. A certificate that no route needs is revoked without a successor.
    ///
    /// # Errors
    /// No selected host has a certificate from ACME.
    pub fn reissue(&mut self, host: Option<&str>) -> Result<(), NothingToReissue> {
        self.reviews = None;
        self.acme.reissue(host, &mut self.journal)
    }

    /// Turns ACME on or changes its settings, and retries the failed orders and revocations.
    pub fn enable_acme(&mut self, account: Account) {
        self.acme.enable(account, &mut self.journal);
        self.reviews = None;
    }

    /// Ends orders and renewals. The issued certificates keep serving.
    pub fn disable_acme(&mut self) {
        self.acme.set_enabled(false, &mut self.journal);
        self.reviews = None;
    }

    /// Checks that copies of all these secrets can be stored.
    ///
    /// # Errors
    /// A limit would be exceeded.
    pub fn check_room(&self, ids: &BTreeSet<SecretId>) -> Result<(), CopyError> {
        self.copies.check_room(ids)
    }

    /// Returns whether the accepted copy of a secret can serve `host`, even if no route uses it.
    pub fn has_valid_copy(&self, id: &SecretId, host: &str, now: Timestamp) -> bool {
        self.choose(host, Some(id)).is_some_and(|certificate| !certificate.has_expired(now))
    }

    /// Serves `copy` on all routes that name the secret. Check the room and the hosts first.
    pub fn accept(&mut self, id: SecretId, copy: SecretCopy) {
        self.copies.accept(id, copy, &mut self.journal);
        self.reviews = None;
    }

    /// Handles the result of a job.
    pub fn handle(&mut self, now: Timestamp, outcome: JobOutcome) {
        self.reviews = None;
        let Self { acme, copies, journal, .. } = self;
        match outcome {
            JobOutcome::Opened { host, order } => {
                acme.finish_job(now, host, journal, |host| host.order = Some(order));
            }
            JobOutcome::Issued { host, certificate } => {
                let directory = acme.directory().to_owned();
                acme.finish_job(now, host, journal, |host| {
                    host.succeed(now, certificate, directory)
                });
            }
            JobOutcome::OrderFailed { host, kind, message } => {
                acme.finish_job(now, host, journal, |host| host.fail(now, kind, &message));
            }
            JobOutcome::Revoked { host, pem } => {
                acme.finish_revocation(now, host, &pem, None, journal)
            }
            JobOutcome::RevocationFailed { host, pem, message } => {
                acme.finish_revocation(now, host, &pem, Some(&message), journal);
            }
            JobOutcome::Loaded { id, copy } => copies.loaded(now, id, copy, journal),
            JobOutcome::LoadFailed { id, message } => copies.load_failed(now, id, message),
        }
    }

    /// Acts on the inputs so far and on the time, and returns the updates for the routers.
    pub fn handle_timeout(&mut self, now: Timestamp) -> Vec<CertificateUpdate> {
        if self.reviews.is_some_and(|(last, next)| (last..next).contains(&now)) {
            return Vec::new();
        }

        self.handovers.update(now, &self.demand, &self.acme, &mut self.journal);
        let latest = now.plus(REVIEW_INTERVAL);
        let due = if self.suspension.is_none() { self.review(now) } else { None };
        self.reviews = Some((now, due.map_or(latest, |due| due.min(latest))));

        let set = self.choose_all(now);
        if set == self.published {
            return Vec::new();
        }
        let updates = set.updates_since(&self.published);
        self.published = set;
        updates
    }

    /// Returns the time until the next call of [`handle_timeout`](Self::handle_timeout).
    pub fn poll_timeout(&self, now: Timestamp) -> Duration {
        self.reviews.map_or(Duration::ZERO, |(_, next)| next.since(now).min(REVIEW_INTERVAL))
    }

    /// Returns the next keys to write with their values, or with `None` to delete them.
    pub fn unstored(&self) -> Vec<(String, Option<Vec<u8>>)> {
        if self.suspension.is_some() {
            return Vec::new();
        }
        self.journal.batch()
    }

    /// Confirms the write of [`unstored`](Self::unstored). No input may come between the two calls.
    pub fn mark_stored(&mut self) {
        if self.journal.mark_stored() {
            self.reviews = None;
        }
    }

    /// Reports that the masters have refused the content of [`unstored`](Self::unstored). The next
    /// writes find the record at fault, which then stops only its own routes. Returns `false` if
    /// all routes depend on that record.
    pub fn mark_refused(&mut self, now: Timestamp, reason: String) -> bool {
        let Self { acme, journal, jobs, reviews, .. } = self;
        let can_continue = journal.mark_refused(now, reason);

        for job in std::mem::take(jobs) {
            if job.host().is_some_and(|host| journal.refusal(&host_key(host)).is_some()) {
                acme.cancel(&job);
                *reviews = None;
            } else {
                jobs.push_back(job);
            }
        }
        can_continue
    }

    /// Returns the next job once all records are stored, so that no crash can undo a delay or lose
    /// a private key.
    pub fn poll_job(&mut self) -> Option<CertificateJob> {
        if self.journal.has_changes() { None } else { self.jobs.pop_front() }
    }

    /// Returns the result of all updates so far.
    pub fn published(&self) -> &CertificateSet {
        &self.published
    }

    fn site<'a>(&'a self, host: &'a str, now: Timestamp) -> Option<AcmeSite<'a>> {
        let secret = self.handovers.active.get(host).map(|handover| &handover.secret);
        let certificate = self.choose(host, secret)?;
        if certificate.has_expired(now) || !self.demand.may_use_acme(host, self.is_recovering) {
            return None;
        }

        let issued = if secret.is_none() { self.acme.issued(host) } else { None };
        let issuer = issued.map(|issued| issued.directory.as_str());
        Some(AcmeSite { host, expires: certificate.not_after, issuer })
    }

    fn review(&mut self, now: Timestamp) -> Option<Timestamp> {
        let Self { demand, acme, copies, handovers, journal, jobs, is_recovering, .. } = self;
        journal.retry_refused(now);

        let named = demand.all().filter_map(|(_, _, need)| need.secret.as_ref());
        let secrets =
            named.chain(handovers.active.values().map(|handover| &handover.secret)).collect();
        copies.prune(now, &secrets, journal);
        copies.load_missing(now, &secrets, jobs);

        acme.select_certificates(now, |host| demand.may_use_acme(host, *is_recovering), journal);
        jobs.extend(acme.start_revocation(now, journal));

        let without_secret = demand.hosts().filter(|(_, need)| need.secret.is_none());
        let wanted = without_secret.map(|(host, need)| (host, &need.tenant)).collect();
        acme.review(now, &wanted, journal, jobs)
    }
}
