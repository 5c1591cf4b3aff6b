//! Checks the secrets that a request names, and pins their versions.
//!
//! A node that restarts after a crash thus keeps its certificate, and a new version is an update
//! that can be rolled back.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_sdk::{Master, OperatorError};
use mezzo_services_core::{Command, Service};
use mezzo_types::SecretName;
use tokio::time::timeout;

/// Maximum time for which a request waits for the versions.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub(super) enum SecretError {
    #[error(
        "the role '{role}' has no secret '{secret}'; store it with `mezzo secret set {} --role {role}`",
        .secret.name
    )]
    Missing { role: String, secret: SecretName },
    #[error(
        "the role '{role}' has no secret '{secret}', and a deleted version cannot return; choose the latest version with `--set {parameter}={}`",
        .secret.name
    )]
    MissingVersion { role: String, secret: SecretName, parameter: String },
    #[error("could not look up the secrets: the master did not answer; try again")]
    Timeout,
    #[error("could not look up the secrets: {0}")]
    Master(#[from] OperatorError),
}

/// The secrets that a draft adds to a service.
pub(super) struct NewSecrets {
    role: String,
    by_parameter: BTreeMap<String, SecretName>,
}

impl NewSecrets {
    /// Returns `None` if `draft` only has the secrets of the service `old`.
    pub(super) fn of(draft: &Service, old: Option<&Service>) -> Option<NewSecrets> {
        let known = old.map(Service::secrets).unwrap_or_default();
        let mut by_parameter = draft.secrets();
        by_parameter.retain(|parameter, secret| known.get(parameter) != Some(secret));
        (!by_parameter.is_empty()).then(|| NewSecrets { role: draft.role(), by_parameter })
    }

    /// Writes the current versions into `command`. The secrets on agents have no versions.
    pub(super) async fn pin(
        self,
        master: &Master,
        command: &mut Command,
    ) -> Result<(), SecretError> {
        let names = Vec::from_iter(self.by_parameter.values().map(SecretName::to_string));
        let lookup = timeout(LOOKUP_TIMEOUT, master.find_secrets(&self.role, &names));
        let found = lookup.await.map_err(|_| SecretError::Timeout)??;

        for ((parameter, mut secret), version) in self.by_parameter.into_iter().zip(found.versions)
        {
            if version != 0 {
                secret.version = Some(version);
            } else if secret.version.is_some() {
                return Err(SecretError::MissingVersion { role: self.role, secret, parameter });
            } else if !found.agents_may_resolve {
                return Err(SecretError::Missing { role: self.role, secret });
            }
            if let Command::Create(changes) | Command::Update(changes) = command {
                changes.parameters.insert(parameter, secret.to_string().into());
            }
        }
        Ok(())
    }
}
