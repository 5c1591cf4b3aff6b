//! Selects the endpoints that apps may refer to as `service://SERVICE/ENDPOINT`.
//!
//! Apps, jobs and pods can refer to the clients' password, to `app_secrets` and to each endpoint
//! without a password, but not to client files. A task gets the values that are current when it
//! starts, also after a rollback of its app. An app keeps its references if its author loses
//! `view_service_secrets`.

use std::collections::BTreeMap;

use mezzo_types::{SERVICE_SCHEME, SecretName};

use super::Service;
use crate::context::Services;
use crate::{PackageError, ParameterType};

/// The confidential endpoint that apps can receive although the package does not list it.
const CLIENT_PASSWORD: &str = "password";

impl Service {
    /// Returns the values by role and reference. Addresses are incomplete until the first
    /// deployment has ended.
    pub(crate) fn references(
        &self,
        services: &Services,
    ) -> Result<BTreeMap<(String, String), String>, PackageError> {
        let mut references = BTreeMap::new();
        if !self.is_deployed {
            return Ok(references);
        }

        let package = &self.definition.package;
        let role = self.definition.text("role", None);
        let masked = self.endpoints(services, false)?.endpoints;
        for (endpoint, value) in self.endpoints(services, true)?.endpoints {
            let reference = format!("{SERVICE_SCHEME}{}/{endpoint}", self.name());
            // An endpoint that withholds its password is empty, but its name would look like a
            // leak.
            let mut passwords = package.parameters_of(ParameterType::Password);
            let is_public = masked.get(&endpoint) == Some(&value)
                && passwords.all(|(name, _)| *name != endpoint);
            let is_for_apps =
                endpoint == CLIENT_PASSWORD || package.spec.app_secrets.contains(&endpoint);

            if (is_public || is_for_apps) && reference.parse::<SecretName>().is_ok() {
                references.insert((role.to_owned(), reference), value);
            }
        }
        Ok(references)
    }
}
