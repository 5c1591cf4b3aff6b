//! Lets a service join the cluster of another service, whose identity and passwords it inherits.

use serde_json::Value;

use super::Service;
use crate::context::Services;
use crate::definition::Definition;
use crate::package::text_of;
use crate::{Error, ParameterType, ValueError, Values};

impl Service {
    /// Returns the names of the services whose clusters this service joins.
    pub fn joins(&self) -> Vec<String> {
        self.definition.package.joins(&self.definition.parameters)
    }

    /// Returns the values that the service inherits once it has the parameters `changes`.
    pub(crate) fn inheritance(
        &self,
        changes: &Values,
        services: &Services,
    ) -> Result<Values, Error> {
        let mut inherited = Values::new();
        for (key, parameter) in self.definition.package.parameters_of(ParameterType::Service) {
            let source = changes.get(key).map(text_of).unwrap_or_default();
            if source.is_empty() || source == self.definition.text(key, None) {
                continue;
            }

            for name in &parameter.inherit {
                // Comparing the values would let a caller test guesses before its permissions are
                // checked.
                if changes.contains_key(name) {
                    return Err(Error::Parameter(name.clone(), ValueError::Inherited(source)));
                }
                if self.definition.parameters.contains_key(name) {
                    return Err(Error::Parameter(key.clone(), ValueError::LateJoin));
                }

                let Some(value) = inherited_value(&self.definition, name, &source, services) else {
                    let error = ValueError::unusable_service(
                        &source,
                        services.get(&source),
                        &parameter.package,
                    );
                    return Err(Error::Parameter(key.clone(), error));
                };
                inherited.insert(name.clone(), value);
            }
        }
        Ok(inherited)
    }

    /// Checks the rules with the real endpoints of the joined services. A rehearsal only has
    /// samples.
    pub(crate) fn check_join(&self, services: &Services) -> Result<(), Error> {
        if self.joins().is_empty() {
            return Ok(());
        }
        let endpoint =
            |service: &str, key: &str| services.get(service)?.masked_endpoint(services, key);
        self.definition.check_rules(&self.definition.scope(self.nodes.values(), endpoint))
    }
}

fn inherited_value(
    joiner: &Definition,
    name: &str,
    source: &str,
    services: &Services,
) -> Option<Value> {
    let source = services.get(source)?;
    match joiner.package.spec.parameters[name].r#type {
        ParameterType::Password => source.definition.parameters.get(name).cloned(),
        _ => source.masked_endpoint(services, name).map(Value::from),
    }
}
