//! Certificates from an ACME authority: one name per certificate, validated with HTTP-01.

mod account;
mod host;
mod queue;

use std::collections::BTreeMap;

use mezzo_apps_model::Timestamp;
use mezzo_limits::Excess;

pub use self::account::{Account, SettingsError, validate_settings};
pub(crate) use self::host::Host;
use crate::records::{Journal, Record};
use crate::{Certificate, Job};

/// The reason why the scheduler orders no certificate for a host.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum Obstacle {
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

#[derive(Default)]
pub(crate) struct Acme {
    /// Stays while ACME is off, because authorities limit new accounts.
    pub account: Option<Account>,
    pub is_enabled: bool,
    pub hosts: BTreeMap<String, Host>,
    /// The time from which a whole burst of new orders is allowed again.
    pub refilled_at: Timestamp,
    /// The hosts that exceed their tenant's share.
    refused: BTreeMap<String, Excess>,
    /// The hosts that have a job, with the `generation` at its start.
    running: BTreeMap<String, u64>,
    /// Number of times that the account was replaced.
    generation: u64,
}

impl Acme {
    pub fn enabled_account(&self) -> Option<&Account> {
        if self.is_enabled { self.account.as_ref() } else { None }
    }

    pub fn directory(&self) -> &str {
        self.account.as_ref().map_or("", |account| &account.settings.directory)
    }

    pub fn certificate(&self, host: &str) -> Option<&Certificate> {
        Some(&self.hosts.get(host)?.issued.as_ref()?.certificate)
    }

    pub fn obstacle(&self, host: &str) -> Option<Obstacle> {
        match self.enabled_account() {
            None => Some(Obstacle::Off),
            Some(account) if !account.allows(host) => {
                Some(Obstacle::OutsideDomains(account.settings.domains.join(", ")))
            }
            Some(_) => self.refused.get(host).copied().map(Obstacle::TooMany),
        }
    }

    pub fn enable(&mut self, account: Account, journal: &mut Journal) {
        let is_new = self.account.as_ref().is_none_or(|old| old.credentials != account.credentials);
        self.generation += u64::from(is_new);

        for (name, host) in &mut self.hosts {
            if host.order.is_none() && host.error.is_none() {
                continue;
            }
            if is_new {
                host.leave_account();
            }
            host.reset_delay();
            journal.put(&Record::Host(name.clone(), host.clone()));
        }

        self.account = Some(account);
        self.set_enabled(true, journal);
    }

    pub fn set_enabled(&mut self, is_enabled: bool, journal: &mut Journal) {
        if let Some(account) = self.account.clone() {
            self.is_enabled = is_enabled;
            journal.put(&Record::Account { account, is_enabled });
        }
    }

    /// Frees the place of a job that will not start.
    pub fn cancel(&mut self, job: &Job) {
        match job {
            Job::Open { host, .. } | Job::Finish { host, .. } => {
                self.running.remove(host);
            }
            Job::Load(_) => {}
        }
    }

    /// Applies the result of a host's job, unless the job used an earlier account.
    pub fn finish_job(
        &mut self,
        name: String,
        journal: &mut Journal,
        apply: impl FnOnce(&mut Host),
    ) {
        if self.running.remove(&name) == Some(self.generation)
            && let Some(host) = self.hosts.get_mut(&name)
        {
            apply(host);
            journal.put(&Record::Host(name, host.clone()));
        }
    }
}
