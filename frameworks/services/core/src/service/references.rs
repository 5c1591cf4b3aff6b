//! Selects the endpoints that apps may refer to as `service://SERVICE/ENDPOINT`.

use std::collections::BTreeMap;

use mezzo_types::{SERVICE_SCHEME, SecretName};

use super::Service;
use crate::PackageError;
use crate::context::Services;

/// The only confidential endpoint that apps can receive.
const CLIENT_PASSWORD: &str = "password";

impl Service {
    /// Returns the values by role and reference. Addresses are incomplete until the first deployment has ended.
    pub(crate) fn references(
        &self,
        services: &Services,
    ) -> Result<BTreeMap<(String, String), String>, PackageError> {
        let mut references = BTreeMap::new();
        if !self.is_deployed {
            return Ok(references);
        }
        let role = self.definition.text("role", None);
        let masked = self.endpoints(None)?.endpoints;
        for (endpoint, value) in self.endpoints(Some(services))?.endpoints {
            let reference = format!("{SERVICE_SCHEME}{}/{endpoint}", self.name());
            let is_public = masked.get(&endpoint) == Some(&value);
            if (is_public || endpoint == CLIENT_PASSWORD) && reference.parse::<SecretName>().is_ok()
            {
                references.insert((role.to_owned(), reference), value);
            }
        }
        Ok(references)
    }
}
