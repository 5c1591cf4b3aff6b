//! The reasons for which a call or a launch fails. No message contains a value.

use mezzo_master_core::{Refusal, RefusalKind};
use mezzo_types::{RoleError, SECRET_BYTES_MAX, SecretName, SecretNameError};

use crate::catalog::{ROLE_BYTES_MAX, VERSIONS_MAX};
use crate::delivery::RATE;
use crate::launch::LAUNCH_BYTES_MAX;

/// The reason why a value cannot be encrypted or decrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("the master has no secrets key; start all masters with the same --secrets-key FILE")]
    NotConfigured,
    #[error(
        "the master lacks the key of the stored secrets; restart it with the cluster's \
         --secrets-key FILE or ca-key.pem"
    )]
    Missing,
    #[error(
        "the master's key does not match the stored secrets; restart it with the cluster's \
         key file (ca-key.pem, --secrets-key FILE, or secrets-key in the data directory of \
         `mezzo dev`), or run `mezzo secret reset-key` if that file is lost"
    )]
    Wrong,
    #[error("the value was encrypted with a key that is lost; set the value again")]
    Lost,
    #[error("the stored value is damaged; set the value again")]
    Damaged,
    #[error("the master's kernel supplied no random bytes; try again")]
    NoRandomness,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error(transparent)]
    Role(#[from] RoleError),
    #[error(transparent)]
    Name(#[from] SecretNameError),
    #[error("cannot set '{0}', because the masters number the versions; omit '@' and the number")]
    VersionGiven(SecretName),
    #[error("the value has {0} bytes; the maximum is {SECRET_BYTES_MAX}")]
    LargeValue(usize),
    #[error(
        "the secrets of role '{0}' and its subroles would exceed {max} MiB; remove old versions \
         with `mezzo secret rm NAME@VERSION`",
        max = ROLE_BYTES_MAX >> 20
    )]
    RoleFull(String),
    #[error(
        "secret '{0}' already has {VERSIONS_MAX} versions; remove old versions with \
         `mezzo secret rm {0}@VERSION`"
    )]
    TooManyVersions(String),
    #[error("role '{role}' has no secret '{name}'; `mezzo secret ls` lists the stored versions")]
    NotFound { role: String, name: SecretName },
    #[error(
        "values are accepted only over TLS or loopback; give the masters and agents certificates \
         with `mezzo certs`"
    )]
    PlaintextCall,
    #[error("only the app scheduler may read a certificate; run it with the principal 'marathon'")]
    NotAppScheduler,
    #[error(
        "only the service scheduler, with the principal 'services', may change the endpoints of \
         service '{0}'; use `mezzo service update {0}`"
    )]
    NotServiceScheduler(String),
    #[error(
        "only the apps and jobs of an up-to-date app scheduler with the principal 'marathon' \
         receive '{0}'; use `mezzo app` or `mezzo job`"
    )]
    NotAnApp(SecretName),
    #[error(
        "only the app scheduler, with the principal 'marathon', may change the copy of a backup \
         storage; use `mezzo backup storage`"
    )]
    StorageChange,
    #[error(
        "only the tasks of the service scheduler, with the principal 'services', receive the \
         backup storage of their parent role"
    )]
    NotAService,
    #[error(
        "secret '{0}' must contain a certificate chain and one unencrypted private key in PEM; \
         store the output of `cat fullchain.pem privkey.pem`"
    )]
    NoCertificate(SecretName),
    #[error("the master's key matches the stored secrets, so the key needs no reset")]
    KeyMatches,
    #[error("could not decrypt secret '{name}': {cause}")]
    Unreadable { name: SecretName, cause: KeyError },
    #[error(
        "the master does not send secret '{0}' over the agent's unencrypted connection; give the \
         masters and agents certificates with `mezzo certs`, or remove the stored secret"
    )]
    PlaintextLink(SecretName),
    #[error(
        "the secrets of this launch exceed {max} MiB; use fewer or smaller secrets",
        max = LAUNCH_BYTES_MAX >> 20
    )]
    LargeLaunch,
    #[error(
        "the role's tasks on this agent need more than {max} MiB of secrets per second; launch \
         more slowly, or use smaller secrets",
        max = RATE.per_second.get() >> 20
    )]
    FastLaunches,
}

impl From<KeyError> for Refusal {
    fn from(error: KeyError) -> Self {
        Self::conflict(error)
    }
}

impl From<SecretError> for Refusal {
    fn from(error: SecretError) -> Self {
        let kind = match error {
            SecretError::Role(_)
            | SecretError::Name(_)
            | SecretError::VersionGiven(_)
            | SecretError::NoCertificate(_) => RefusalKind::Invalid,
            SecretError::LargeValue(_)
            | SecretError::RoleFull(_)
            | SecretError::TooManyVersions(_)
            | SecretError::LargeLaunch
            | SecretError::FastLaunches => RefusalKind::TooLarge,
            SecretError::NotAppScheduler
            | SecretError::NotServiceScheduler(_)
            | SecretError::NotAnApp(_)
            | SecretError::StorageChange
            | SecretError::NotAService => RefusalKind::Denied,
            SecretError::NotFound { .. } => RefusalKind::NotFound,
            SecretError::PlaintextCall
            | SecretError::KeyMatches
            | SecretError::Unreadable { .. }
            | SecretError::PlaintextLink(_) => RefusalKind::Conflict,
        };
        Self::new(kind, error)
    }
}
