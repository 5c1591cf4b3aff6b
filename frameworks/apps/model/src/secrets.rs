//! The secrets that the tasks of an app receive, and their versions.

use std::collections::BTreeSet;
use std::fmt;

use mezzo_proto::v1::secret::Reference;
use mezzo_types::{DOCKER_HUB, SecretName, split_registry_host};

use crate::{App, EnvValue, SecretRef};

impl App {
    /// Returns the `source` of each entry of `secrets` that a variable, a volume or an image refers
    /// to.
    pub fn secret_sources(&self) -> BTreeSet<&str> {
        let mut variables = Vec::from_iter(self.env.values());
        for container in &self.containers {
            variables.extend(container.environment.values());
        }

        let mut keys = Vec::new();
        for value in variables {
            if let EnvValue::Secret(reference) = value {
                keys.push(&reference.secret);
            }
        }
        keys.extend(self.images_with_configs().filter_map(|(_, config)| Some(&config?.secret)));
        keys.extend(self.volumes().iter().filter_map(|volume| volume.secret.as_ref()));
        keys.extend(self.pod_volumes.iter().filter_map(|volume| volume.secret.as_ref()));

        keys.into_iter().filter_map(|key| Some(self.secrets.get(key)?.source.as_str())).collect()
    }

    /// Counts each mount of a pod, whose kind is validated with its container.
    pub(crate) fn may_mount_secret_at(&self, path: &str) -> bool {
        let mut secrets = self.volumes().iter().filter(|volume| volume.secret.is_some());
        let mut mounts = self.containers.iter().flat_map(|container| &container.volume_mounts);
        secrets.any(|volume| volume.container_path == path)
            || mounts.any(|mount| mount.mount_path == path)
    }

    /// Returns the logins that the master adds to the app's images, if the role has stored them.
    pub fn registry_logins(&self) -> impl Iterator<Item = SecretName> {
        self.images_with_configs().filter(|(_, config)| config.is_none()).map(|(image, _)| {
            SecretName::of_registry_login(split_registry_host(image).0.unwrap_or(DOCKER_HUB))
        })
    }

    fn images_with_configs(&self) -> impl Iterator<Item = (&String, Option<&SecretRef>)> {
        let of_app = self.docker().map(|docker| (&docker.image, docker.pull_config.as_ref()));
        let of_pod = self.containers.iter().filter_map(|container| container.image.as_ref());
        of_pod.map(|image| (&image.id, image.pull_config.as_ref())).chain(of_app)
    }

    /// Returns the version that the scheduler has chosen for a `source`. Returns `None` if the
    /// source names a version itself, or if the masters did not store the secret.
    pub fn pinned_version(&self, source: &str) -> Option<u64> {
        match source.parse() {
            Ok(SecretName { name, version: None }) => self.secret_versions.get(&name).copied(),
            _ => None,
        }
    }

    /// Returns the name under which tasks ask for a `source`: `NAME@VERSION` if the secret is
    /// pinned. Tasks get the current endpoint of a service, because an earlier password or address
    /// may not work any more.
    pub fn secret_reference(&self, source: &str) -> String {
        match self.pinned_version(source) {
            Some(version) if referenced_service(source).is_none() => format!("{source}@{version}"),
            _ => source.to_owned(),
        }
    }

    /// Returns the reference for a task. The master delivers the endpoint of a service only if it
    /// is given as the key. Only an authorized deployment pins a version, so a definition from
    /// before that check never gets the value.
    pub(crate) fn task_reference(&self, source: &str) -> Reference {
        if referenced_service(source).is_some()
            && self.pinned_version(source).is_some()
            && let Some((service, endpoint)) = source.rsplit_once('/')
        {
            return Reference { name: service.to_owned(), key: Some(endpoint.to_owned()) };
        }
        Reference { name: self.secret_reference(source), key: None }
    }
}

/// Returns the service if the `source` of a secret is `service://SERVICE/ENDPOINT`.
pub fn referenced_service(source: &str) -> Option<String> {
    Some(source.parse::<SecretName>().ok()?.service()?.to_owned())
}

/// A secret that the masters do not store. Its text includes the remedy.
#[derive(Clone, Copy, Debug)]
pub struct MissingSecret<'a> {
    pub role: &'a str,
    /// `NAME` or `NAME@VERSION`.
    pub reference: &'a str,
}

impl fmt::Display for MissingSecret<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let MissingSecret { role, reference } = self;
        let flag = role_flag(role);
        if let Some(service) = referenced_service(reference) {
            return write!(
                formatter,
                "the role '{role}' has no '{reference}'; check both names with `mezzo secret ls {flag}`, which lists the endpoints \
                 of '{service}' once that service is deployed with `--set role={role}`"
            );
        }

        match reference.parse() {
            Ok(SecretName { name, version: None }) => write!(
                formatter,
                "the role '{role}' has no secret '{name}'; store it with `mezzo secret set {name} {flag}`"
            ),
            Ok(SecretName { name, version: Some(version) }) => write!(
                formatter,
                "the role '{role}' has no version {version} of the secret '{name}'; `mezzo secret ls {name} {flag}` lists the versions"
            ),
            Err(error) => write!(
                formatter,
                "'{reference:.64}' must be a name from `mezzo secret set`, not a file or a value; {error}"
            ),
        }
    }
}

/// Returns `--role ROLE` for a suggested command, with quotes if a shell needs them.
pub fn role_flag(role: &str) -> String {
    if role.chars().all(|c| c.is_alphanumeric() || "-_./".contains(c)) {
        return format!("--role {role}");
    }
    format!("--role '{}'", role.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deployed_reference_to_a_service_has_a_key() {
        let source = "service://db/password";
        let mut app = App::default();
        assert_eq!(app.task_reference(source).key, None);
        app.secret_versions.insert(source.to_owned(), 3);
        assert_eq!(app.task_reference(source).key(), "password");
    }
}
