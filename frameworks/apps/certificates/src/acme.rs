//! Certificates from an ACME authority: one name per certificate, validated with HTTP-01.
//!
//! The leader orders one certificate for each host of a stored route, so a client's request never
//! causes an order. Any router can answer a challenge. External account binding is not supported.
//! The certificate of a removed route is kept until it expires, so an app that returns needs no
//! order. A failed revocation is repeated until the certificate expires.
//!
//! The shell reaches the authority with the system's CA certificates, and through `HTTPS_PROXY` if
//! that variable is set.

mod account;
mod harm;
mod host;
mod issued;
mod queue;
mod quotas;

use std::collections::BTreeMap;

use mezzo_apps_model::Timestamp;
use mezzo_limits::Excess;
use mezzo_router_protocol::Pem;

pub use self::account::{Account, SettingsError, validate_settings};
pub(crate) use self::harm::AcmeSite;
pub use self::harm::Harm;
pub(crate) use self::host::Host;
pub(crate) use self::issued::Issued;
pub(crate) use self::quotas::{AcmeQuota, Charge};
use self::quotas::{AcmeQuotas, OrderWait};
use crate::records::{CertificateRecord, Journal, host_key};
use crate::{Certificate, CertificateJob};

/// The reason why the scheduler orders no certificate for a host.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum OrderObstacle {
    #[error(
        "ACME is off; an administrator can turn it on with `mezzo cluster acme`, or you can add --certificate SECRET"
    )]
    Off,
    #[error(
        "the host is outside the domains of ACME ({0:.200}); an administrator can change them with `mezzo cluster acme --domains`, or you can add --certificate SECRET"
    )]
    OutsideDomains(String),
    #[error(
        "the group cannot have more certificates from ACME: {0}; remove routes, or use a wildcard certificate"
    )]
    TooMany(Excess),
    /// The master's description of the cause and the remedy.
    #[error("the masters cannot store certificates: {0}")]
    Storage(String),
}

/// A reissue that selects no certificate.
#[derive(Debug, thiserror::Error)]
#[error(
    "found no certificate from ACME for {:.253}; `mezzo routes` lists the hosts, and `mezzo secret set --deploy` replaces a certificate from a secret",
    .0.as_deref().unwrap_or("any host")
)]
pub struct NothingToReissue(Option<String>);

#[derive(Default)]
pub(crate) struct Acme {
    /// Stays while ACME is off, because authorities limit new accounts.
    pub account: Option<Account>,
    pub is_enabled: bool,
    /// The accounts at other authorities. Only the account that has ordered a certificate can
    /// revoke it.
    pub former_accounts: Vec<Account>,
    pub hosts: BTreeMap<String, Host>,
    pub quotas: AcmeQuotas,
    /// The hosts whose due order waits for a quota.
    pub waits: BTreeMap<String, OrderWait>,
    /// The hosts that exceed their tenant's share.
    refused: BTreeMap<String, Excess>,
    /// The hosts that have a job, with the `generation` at its start.
    running: BTreeMap<String, u64>,
    /// Number of times that the account was replaced.
    generation: u64,
    /// Revocations run one at a time and beside the orders, so a dead authority delays no order.
    is_revoking: bool,
}

impl Acme {
    pub fn enabled_account(&self) -> Option<&Account> {
        if self.is_enabled { self.account.as_ref() } else { None }
    }

    pub fn account_at(&self, directory: &str) -> Option<&Account> {
        let mut accounts = self.account.iter().chain(&self.former_accounts);
        accounts.find(|account| account.settings.directory == directory)
    }

    pub fn directory(&self) -> &str {
        self.account.as_ref().map_or("", |account| &account.settings.directory)
    }

    pub fn certificate(&self, host: &str) -> Option<&Certificate> {
        Some(&self.issued(host)?.certificate)
    }

    pub fn issued(&self, host: &str) -> Option<&Issued> {
        self.hosts.get(host)?.issued.as_ref()
    }

    pub fn obstacle(&self, host: &str) -> Option<OrderObstacle> {
        match self.enabled_account() {
            None => Some(OrderObstacle::Off),
            Some(account) if !account.allows(host) => {
                Some(OrderObstacle::OutsideDomains(account.settings.domains.join(", ")))
            }
            Some(_) => self.refused.get(host).copied().map(OrderObstacle::TooMany),
        }
    }

    pub fn enable(&mut self, account: Account, journal: &mut Journal) {
        let is_new = self.account.as_ref().is_none_or(|old| old.credentials != account.credentials);
        self.generation += u64::from(is_new);

        for (name, host) in &mut self.hosts {
            if host.order.is_none() && host.error.is_none() && !host.awaits_revocation() {
                continue;
            }
            if is_new {
                host.forget_attempts();
            }
            host.reset_delay();
            journal.put(&CertificateRecord::Host(name.clone(), host.clone()));
        }

        self.former_accounts.extend(self.account.take());
        self.former_accounts.retain(|former| {
            let directory = &former.settings.directory;
            let mut certificates = self.hosts.values().flat_map(Host::certificates);
            *directory != account.settings.directory
                && certificates.any(|issued| issued.directory == *directory)
        });

        self.account = Some(account);
        self.set_enabled(true, journal);
    }

    pub fn set_enabled(&mut self, is_enabled: bool, journal: &mut Journal) {
        if let Some(account) = self.account.clone() {
            self.is_enabled = is_enabled;
            let former = self.former_accounts.clone();
            journal.put(&CertificateRecord::Account { account, is_enabled, former });
        }
    }

    /// Marks the certificates of the `selected` host, or of all hosts, for revocation.
    pub fn reissue(
        &mut self,
        selected: Option<&str>,
        journal: &mut Journal,
    ) -> Result<(), NothingToReissue> {
        let mut is_found = false;
        for (name, host) in &mut self.hosts {
            if selected.is_none_or(|selected| selected == name)
                && host.certificates().next().is_some()
            {
                host.reissue();
                journal.put(&CertificateRecord::Host(name.clone(), host.clone()));
                is_found = true;
            }
        }

        if is_found { Ok(()) } else { Err(NothingToReissue(selected.map(str::to_owned))) }
    }

    /// Chooses among the certificates that each host already has. `is_served` tells whether routers
    /// may be serving a host's certificate.
    pub fn select_certificates(
        &mut self,
        now: Timestamp,
        is_served: impl Fn(&str) -> bool,
        journal: &mut Journal,
    ) {
        let account = self.enabled_account().cloned();
        for (name, host) in &mut self.hosts {
            let mut has_changed = host.drop_expired(now);
            if let Some(account) = account.as_ref().filter(|account| account.allows(name)) {
                has_changed |= host.return_to(&account.settings.directory);
            }
            if !is_served(name) {
                has_changed |= host.withdraw();
            }

            if has_changed {
                journal.put(&CertificateRecord::Host(name.clone(), host.clone()));
            }
        }
    }

    /// Returns the next revocation, even while ACME is off. The selected authority comes first,
    /// because a former authority may no longer answer.
    pub fn start_revocation(
        &mut self,
        now: Timestamp,
        journal: &Journal,
    ) -> Option<CertificateJob> {
        if self.is_revoking {
            return None;
        }

        let kept = self
            .hosts
            .iter()
            .flat_map(|(name, host)| host.kept().iter().map(move |kept| (name, kept)));
        let due = kept.filter(|(name, kept)| {
            kept.is_revocation_due(now) && journal.refusal(&host_key(name)).is_none()
        });
        let (name, next) =
            due.min_by_key(|(_, kept)| (kept.failed_at(), kept.directory != self.directory()))?;

        self.is_revoking = true;
        Some(CertificateJob::Revoke {
            host: name.clone(),
            account: self.account_at(&next.directory).cloned(),
            pem: next.certificate.pem.clone(),
        })
    }

    pub fn finish_revocation(
        &mut self,
        now: Timestamp,
        name: String,
        pem: &Pem,
        error: Option<&str>,
        journal: &mut Journal,
    ) {
        self.is_revoking = false;
        if let Some(host) = self.hosts.get_mut(&name) {
            host.finish_revocation(now, pem, error);
            journal.put(&CertificateRecord::Host(name, host.clone()));
        }
    }

    /// Frees the place of a job that will not start.
    pub fn cancel(&mut self, job: &CertificateJob) {
        match job {
            CertificateJob::Open { host, .. } | CertificateJob::Finish { host, .. } => {
                self.running.remove(host);
            }
            CertificateJob::Revoke { .. } => self.is_revoking = false,
            CertificateJob::Load(_) => {}
        }
    }

    /// Applies the result of a host's job, unless the job used an earlier account.
    pub fn finish_job(
        &mut self,
        now: Timestamp,
        name: String,
        journal: &mut Journal,
        apply: impl FnOnce(&mut Host),
    ) {
        let directory = self.directory().to_owned();
        if self.running.remove(&name) == Some(self.generation)
            && let Some(host) = self.hosts.get_mut(&name)
        {
            apply(host);
            if host.order.is_none() {
                let issued_at = host.error.is_none().then_some(now);
                self.quotas.settle(&name, &directory, issued_at, journal);
            }
            journal.put(&CertificateRecord::Host(name, host.clone()));
        }
    }
}
