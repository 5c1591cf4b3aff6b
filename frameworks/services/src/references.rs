//! Copies the endpoints of services into the masters' secret store, from which apps receive them.
//!
//! Apps can thus start while this scheduler is down. The copy is made in the round that changes an
//! endpoint, unless the master is slow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_sdk::{Master, OperatorError};
use mezzo_services_core::{Error, SERVICE_PREFIX, Scheduler};
use mezzo_telemetry::chain;
use mezzo_types::SecretName;
use tokio::time::{Instant, timeout};

/// Maximum time for which copying delays a round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Each refusal enters the audit log, and usually lasts until an operator acts.
const REFUSED_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The secrets of a service, by role and name. `None` stands for an unknown value.
type Copies = BTreeMap<(String, String), Option<String>>;

#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Service(#[from] Error),
    #[error(transparent)]
    Master(#[from] OperatorError),
}

/// The knowledge of the stored endpoints during one subscription.
#[derive(Default)]
pub(crate) struct References {
    /// The secrets of each service; `None` until they are listed.
    stored: Option<BTreeMap<String, Copies>>,
    /// The services whose endpoints may differ from their secrets.
    changed: BTreeSet<String>,
    /// The services whose latest copy failed, with the cause.
    failed: BTreeMap<String, String>,
    retry_at: Option<Instant>,
    /// True if the master was slow or did not list the secrets. New changes then wait for the retry
    /// too.
    is_paused: bool,
}

impl References {
    /// Notes that the record with `key` was written or deleted.
    pub(crate) fn record_changed(&mut self, core: &Scheduler, key: &str) {
        let Some(name) = key.strip_prefix(SERVICE_PREFIX) else { return };
        let users = core.services().filter(|service| service.uses().any(|used| used == name));
        self.changed.extend(users.map(|service| service.name().to_owned()));
        self.changed.insert(name.to_owned());
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Returns whether a slow master delays the copy of a service's endpoints.
    pub(crate) fn is_copying(&self, service: &str) -> bool {
        self.stored.is_some() && self.changed.contains(service)
    }

    /// Returns a warning if apps may receive outdated endpoints of a service.
    pub(crate) fn warning(&self, service: &str) -> Option<String> {
        let cause = match self.failed.get(service) {
            Some(cause) => cause.as_str(),
            None if self.changed.contains(service) => "the master has not stored them yet",
            None => return None,
        };
        Some(format!("apps may not receive the current values of service://{service}/: {cause}"))
    }

    /// Brings the secrets up to date. A failure never stops the supervision of services.
    pub(crate) async fn publish(&mut self, core: &Scheduler, master: &Master) {
        if self.retry_at.take_if(|due| *due <= Instant::now()).is_some() {
            self.changed.extend(self.failed.keys().cloned());
        } else if self.is_paused {
            return;
        }

        let outcome = timeout(ROUND_TIMEOUT, self.copy_changed(core, master)).await;
        if !self.is_paused
            && let Ok(Err(error)) = &outcome
        {
            tracing::warn!(error = %chain(error), "could not list the endpoints that apps refer to");
        }

        self.is_paused = !matches!(outcome, Ok(Ok(())));
        if self.is_paused {
            self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
        } else if !self.failed.is_empty() {
            self.retry_at.get_or_insert(Instant::now() + REFUSED_RETRY_INTERVAL);
        }
    }

    /// Continues after a cancellation where it left off.
    async fn copy_changed(
        &mut self,
        core: &Scheduler,
        master: &Master,
    ) -> Result<(), OperatorError> {
        if self.stored.is_none() {
            let stored = list(master).await?;
            self.changed.extend(stored.keys().cloned());
            self.changed.extend(core.services().map(|service| service.name().to_owned()));
            self.stored = Some(stored);
        }

        let stored = self.stored.get_or_insert_default();
        while let Some(service) = self.changed.first().cloned() {
            let copies = stored.entry(service.clone()).or_default();
            if let Err(error) = copy(core, master, &service, copies).await {
                if self.failed.insert(service.clone(), chain(&error).to_string()).is_none() {
                    tracing::warn!(service, error = %chain(&error), "could not store the endpoints for apps; retrying");
                }
            } else {
                self.failed.remove(&service);
            }

            if copies.is_empty() {
                stored.remove(&service);
            }
            self.changed.remove(&service);
        }
        Ok(())
    }
}

/// Returns the secrets that earlier leaders have stored, by service.
async fn list(master: &Master) -> Result<BTreeMap<String, Copies>, OperatorError> {
    let mut stored = BTreeMap::<String, Copies>::new();
    for secret in master.list_secrets(None).await? {
        if let Ok(name) = secret.name.parse::<SecretName>()
            && let Some(service) = name.service()
        {
            stored.entry(service.to_owned()).or_default().insert((secret.role, secret.name), None);
        }
    }
    Ok(stored)
}

async fn copy(
    core: &Scheduler,
    master: &Master,
    service: &str,
    copies: &mut Copies,
) -> Result<(), CopyError> {
    let wanted = core.references(service)?;
    let obsolete = Vec::from_iter(copies.keys().filter(|key| !wanted.contains_key(*key)).cloned());
    for (role, name) in obsolete {
        match master.remove_secret(&role, &name).await {
            Ok(_) | Err(OperatorError::Refused { code: 404, .. }) => copies.remove(&(role, name)),
            Err(error) => return Err(error.into()),
        };
    }

    for ((role, name), value) in wanted {
        let stored = copies.entry((role.clone(), name.clone())).or_default();
        if stored.as_ref() != Some(&value) {
            // A failed or cancelled call may have taken effect.
            *stored = None;
            master.set_secret(&role, &name, value.clone()).await?;
            *stored = Some(value);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_wait_only_for_a_copy_that_can_proceed() {
        let mut references =
            References { changed: ["db".to_owned()].into(), ..References::default() };
        assert!(!references.is_copying("db"));
        references.stored = Some(BTreeMap::new());
        assert!(references.is_copying("db") && !references.is_copying("other"));
    }

    #[test]
    fn warns_only_of_failed_and_waiting_copies() {
        let references = References {
            failed: [("refused".to_owned(), "the role is full".to_owned())].into(),
            changed: ["waiting".to_owned()].into(),
            ..References::default()
        };
        assert!(references.warning("refused").unwrap().ends_with("the role is full"));
        assert!(references.warning("waiting").is_some());
        assert_eq!(references.warning("copied"), None);
    }
}
