//! Redaction of inline secrets. Only the task receives their values. In persisted or displayed
//! messages a secret is *withheld*: it has type VALUE but no value. This form always means that
//! Mezzo removed the value, because frameworks are not allowed to send such a secret.
//!
//! A value from the masters' store has type VALUE and keeps its reference. Frameworks cannot send
//! that form either.

use mezzo_proto::v1;

/// The `key` in the reference of a registry login that the master has added. No stored name
/// contains it.
pub const ATTACHED_LOGIN_KEY: &str = "(login)";

/// A message that may contain secrets.
pub trait HasSecrets: Clone {
    /// Calls `visit` with each secret, of any type.
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret));

    /// Removes the values of all secrets.
    fn withhold_secrets(&mut self) {
        self.each_secret(&mut |secret| secret.value = None);
    }

    /// Returns a redacted copy, or `None` if there are no values to remove.
    fn without_secrets(&mut self) -> Option<Self> {
        let mut found = false;
        self.each_secret(&mut |secret| found |= secret.value.is_some());
        if !found {
            return None;
        }

        let mut copy = self.clone();
        copy.withhold_secrets();
        Some(copy)
    }

    /// Returns whether the value of any secret was withheld.
    fn lacks_secrets(&self) -> bool {
        let mut lacks = false;
        self.clone().each_secret(&mut |secret| lacks |= is_withheld(secret));
        lacks
    }
}

/// Returns the image that a volume mounts, or the images of its seeds.
pub fn volume_images(volume: &mut v1::Volume) -> impl Iterator<Item = &mut v1::Image> {
    let views = volume.source.iter_mut().flat_map(|source| &mut source.view);
    let seeds = views.flat_map(|view| &mut view.seeds);
    volume.image.iter_mut().chain(seeds.map(|seed| &mut seed.image))
}

/// Returns the name and the pull secret of each Docker image of a container.
pub fn pull_secrets(
    container: &mut v1::ContainerInfo,
) -> impl Iterator<Item = (&str, &mut Option<v1::Secret>)> {
    let root = container.mesos.iter_mut().flat_map(|mesos| &mut mesos.image);
    let volumes = container.volumes.iter_mut().flat_map(volume_images);
    let images = root.chain(volumes).filter_map(|image| image.docker.as_mut());
    let docker = container.docker.iter_mut().map(|docker| (&*docker.image, &mut docker.config));
    images.map(|image| (&*image.name, &mut image.config)).chain(docker)
}

/// Undoes the insertion of stored values and logins, so that an agent's report equals the
/// framework's `executor`.
pub fn restore_references(executor: &mut v1::ExecutorInfo) {
    for (_, config) in executor.container.iter_mut().flat_map(pull_secrets) {
        let reference = config.as_ref().and_then(|secret| secret.reference.as_ref());
        if reference.is_some_and(|reference| reference.key() == ATTACHED_LOGIN_KEY) {
            *config = None;
        }
    }

    executor.each_secret(&mut |secret| {
        if secret.r#type() == v1::secret::Type::Value && secret.reference.is_some() {
            secret.set_type(v1::secret::Type::Reference);
            secret.value = None;
        }
    });
}

/// Returns whether the secret's value was removed.
fn is_withheld(secret: &v1::Secret) -> bool {
    secret.r#type() == v1::secret::Type::Value && secret.value.is_none()
}

impl HasSecrets for v1::CommandInfo {
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret)) {
        let variables =
            self.environment.iter_mut().flat_map(|environment| &mut environment.variables);
        for secret in variables.filter_map(|variable| variable.secret.as_mut()) {
            visit(secret);
        }
    }
}

impl HasSecrets for v1::ContainerInfo {
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret)) {
        for secret in pull_secrets(self).filter_map(|(_, config)| config.as_mut()) {
            visit(secret);
        }

        for source in self.volumes.iter_mut().filter_map(|volume| volume.source.as_mut()) {
            if let Some(secret) = &mut source.secret {
                visit(secret);
            }
            let delivery = source.view.as_mut().and_then(|view| view.delivery.as_mut());
            for file in delivery.into_iter().flat_map(|delivery| &mut delivery.files) {
                visit(&mut file.content);
            }
            let csi = source.csi_volume.as_mut().and_then(|csi| csi.static_provisioning.as_mut());
            if let Some(csi) = csi {
                for secret in csi.node_stage_secrets.values_mut() {
                    visit(secret);
                }
                for secret in csi.node_publish_secrets.values_mut() {
                    visit(secret);
                }
            }
        }
    }
}

impl HasSecrets for v1::HealthCheck {
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret)) {
        if let Some(command) = &mut self.command {
            command.each_secret(visit);
        }
    }
}

impl HasSecrets for v1::ExecutorInfo {
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret)) {
        if let Some(command) = &mut self.command {
            command.each_secret(visit);
        }
        if let Some(container) = &mut self.container {
            container.each_secret(visit);
        }
    }
}

impl HasSecrets for v1::TaskInfo {
    fn each_secret(&mut self, visit: &mut dyn FnMut(&mut v1::Secret)) {
        if let Some(command) = &mut self.command {
            command.each_secret(visit);
        }
        if let Some(container) = &mut self.container {
            container.each_secret(visit);
        }
        if let Some(executor) = &mut self.executor {
            executor.each_secret(visit);
        }

        if let Some(check) = &mut self.health_check {
            check.each_secret(visit);
        }
        if let Some(check) = self.check.as_mut().and_then(|check| check.command.as_mut()) {
            check.command.each_secret(visit);
        }

        if let Some(lifecycle) = self.lifecycle.as_deref_mut() {
            for check in lifecycle.health_checks.iter_mut().chain(&mut lifecycle.readiness_check) {
                check.each_secret(visit);
            }
            if let Some(command) = &mut lifecycle.pre_stop {
                command.each_secret(visit);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(value: &[u8]) -> v1::CommandInfo {
        let secret = v1::Secret {
            r#type: Some(v1::secret::Type::Value as i32),
            value: Some(v1::secret::Value { data: value.to_vec().into() }),
            reference: None,
        };
        let variable = v1::environment::Variable {
            secret: Some(secret),
            ..v1::environment::Variable::default()
        };
        let environment = Some(v1::Environment { variables: vec![variable] });
        v1::CommandInfo { environment, ..v1::CommandInfo::default() }
    }

    #[test]
    fn withholds_values_in_all_nested_messages() {
        use prost::Message;
        let secret = command(b"hunter2");
        let source = v1::volume::Source {
            secret: secret
                .environment
                .as_ref()
                .and_then(|environment| environment.variables[0].secret.clone()),
            ..v1::volume::Source::default()
        };
        let volume = v1::Volume { source: Some(source), ..v1::Volume::default() };
        let container =
            Some(v1::ContainerInfo { volumes: vec![volume], ..v1::ContainerInfo::default() });
        let mut task = v1::TaskInfo {
            command: Some(secret.clone()),
            container: container.clone(),
            executor: Some(v1::ExecutorInfo {
                command: Some(secret.clone()),
                container,
                ..v1::ExecutorInfo::default()
            }),
            health_check: Some(v1::HealthCheck {
                command: Some(secret.clone()),
                ..v1::HealthCheck::default()
            }),
            check: Some(v1::CheckInfo {
                command: Some(v1::check_info::Command { command: secret }),
                ..v1::CheckInfo::default()
            }),
            ..v1::TaskInfo::default()
        };

        let mut redacted = task.without_secrets().expect("the task should have secrets");
        let bytes = redacted.encode_to_vec();
        assert!(!bytes.windows(7).any(|part| part == b"hunter2"));
        assert!(redacted.lacks_secrets() && !task.lacks_secrets());
        assert_eq!(redacted.without_secrets(), None);
        assert_eq!(v1::TaskInfo::default().without_secrets(), None);
    }
}
