//! The definition that the flags fill in, and the stored app that they build on.

use mezzo_apps_model::{
    App, AppDefinition, ConfigFile, ContainerFields, ContainerVolume, DockerFields, Engine,
    ImageVolumes, Job, Limit, Network, NetworkMode, Parameter, Patch, PortMapping, ProjectMount,
    Protocol, Route,
};
use mezzo_types::is_cluster_network;
use serde_json::Value;

use super::removals::Removals;
use crate::output::failure::Failure;

/// A new definition, or the changes to a stored app. The getters return the changed value, or else
/// the stored value.
#[derive(Default)]
pub(in crate::app) struct Draft {
    pub(in crate::app) changes: AppDefinition,
    /// True if the app joins the cluster network, unless it asks for ports of the host.
    pub(in crate::app) defaults_to_cluster: bool,
    stored: Option<App>,
    removals: Removals,
}

impl Draft {
    /// Begins a new app.
    pub(super) fn new(changes: AppDefinition) -> Draft {
        Draft { changes, ..Draft::default() }
    }

    /// Begins an update that changes nothing.
    pub(in crate::app) fn update(app: App) -> Draft {
        Draft { changes: AppDefinition::new(app.id.clone()), stored: Some(app), ..Draft::default() }
    }

    /// Returns the new definition, or the merge patch for the stored app.
    pub(in crate::app) fn into_json(mut self) -> Value {
        let had_container = self.stored.is_some_and(|app| app.container.is_some());
        let adds_container = !had_container && self.changes.container != ContainerFields::default();
        if adds_container || self.removals.contains("container.type") {
            // Marathon's default type needs an image.
            self.changes.container.engine.get_or_insert(Engine::Mesos);
        }

        self.removals.combine(&self.changes)
    }

    /// Removes the stored fields that `--unset` names.
    pub(super) fn unset(&mut self, fields: &[String]) -> Result<(), Failure> {
        self.removals = Removals::parse(fields, self.stored.as_ref())?;
        Ok(())
    }

    /// Adds volumes, which replace the volumes at the same paths.
    pub(super) fn add_volumes(&mut self, volumes: Vec<ContainerVolume>) {
        if !volumes.is_empty() {
            let all = merge_by_key(self.volumes(), volumes, |volume| &volume.container_path);
            self.changes.container.volumes = Some(all);
        }
    }

    /// Adds Docker parameters, which replace the parameters with the same keys.
    pub(super) fn add_parameters(&mut self, parameters: Vec<Parameter>) {
        if !parameters.is_empty() {
            let all = merge_by_key(self.parameters(), parameters, |parameter| &parameter.key);
            self.changes.container.docker.parameters = all;
        }
    }

    /// Asks for a volume at each `VOLUME` of the image, except at the earlier and the new
    /// `temporary` paths.
    pub(super) fn keep_image_volumes(&mut self, temporary: &[String]) {
        let app = self.unless_unset("mezzo.imageVolumes");
        let stored = app.and_then(|app| app.mezzo.image_volumes.as_ref());
        let mut paths = stored.map(|settings| settings.temporary.clone()).unwrap_or_default();
        paths.extend(temporary.iter().map(|path| path.trim_end_matches('/').to_owned()));

        self.changes.mezzo.image_volumes =
            Patch::Set(ImageVolumes { temporary: paths, declared: None });
    }

    /// Removes the secret at `path`, and its mode. Returns false if no secret is mounted there.
    pub(super) fn remove_secret_file(&mut self, path: &str) -> bool {
        let mut volumes = self.volumes().to_vec();
        let is_file =
            |volume: &ContainerVolume| volume.container_path == path && volume.secret.is_some();
        let Some(position) = volumes.iter().position(is_file) else { return false };

        volumes.remove(position);
        self.changes.container.volumes = Some(volumes);

        if self.stored.as_ref().is_some_and(|app| app.mezzo.secret_file_modes.contains_key(path)) {
            self.changes.mezzo.secret_file_modes.insert(path.to_owned(), None);
        }
        true
    }

    pub(super) fn is_new(&self) -> bool {
        self.stored.is_none()
    }

    /// Returns whether this is a new definition with an image, for which no flag has chosen a
    /// network.
    pub(in crate::app) fn prefers_cluster_network(&self) -> bool {
        let names_network =
            |parameter: &Parameter| matches!(parameter.key.as_str(), "network" | "net");
        self.is_new()
            && self.changes.container.docker.image.is_some()
            && self.changes.networks.is_empty()
            && !self.parameters().iter().any(names_network)
    }

    /// Returns whether the app joins the cluster network. An app that leaves it for a network
    /// without a name still counts.
    pub(super) fn joins_cluster(&self) -> bool {
        let name = self.first_networks().find_map(|network| network.name.as_deref());
        name.is_some_and(is_cluster_network)
    }

    pub(super) fn uses_host_network(&self) -> bool {
        self.first_networks().next().is_none_or(|network| network.mode == NetworkMode::Host)
    }

    pub(super) fn has_unlimited_cpus(&self) -> bool {
        let stored = self.stored.as_ref().and_then(|app| app.resource_limits?.cpus);
        self.changes.resource_limits.cpus.applied_to(stored.as_ref()) == Some(&Limit::Unlimited)
    }

    pub(super) fn has_docker(&self) -> bool {
        let stored = self.unless_unset("container.docker").and_then(App::docker);
        stored.is_some() || self.changes.container.docker != DockerFields::default()
    }

    pub(super) fn has_health_checks(&self) -> bool {
        let stored = self.unless_unset("healthChecks").map(|app| &app.health_checks);
        self.changes.health_checks.applied_to(stored).is_some_and(|checks| !checks.is_empty())
    }

    pub(super) fn has_stored_autoscaling(&self) -> bool {
        self.unless_unset("mezzo.autoscale").is_some_and(|app| app.mezzo.autoscale.is_some())
    }

    /// Returns the stored settings of a job, without the changes.
    pub(super) fn stored_job(&self) -> Option<&Job> {
        self.stored.as_ref()?.mezzo.job.as_ref()
    }

    pub(super) fn has_stored_backup(&self) -> bool {
        self.unless_unset("mezzo.backup").is_some_and(|app| app.mezzo.backup.is_some())
    }

    pub(super) fn fetches_files(&self) -> bool {
        let stored = self.unless_unset("fetch").map(|app| &app.fetch);
        !changed_or_stored(&self.changes.fetch, stored).is_empty()
    }

    pub(super) fn routes(&self) -> &[Route] {
        let stored = self.unless_unset("mezzo.routes").map(|app| &app.mezzo.routes);
        changed_or_stored(&self.changes.mezzo.routes, stored)
    }

    pub(super) fn files(&self) -> &[ConfigFile] {
        let stored = self.unless_unset("mezzo.files").map(|app| app.mezzo.files.as_slice());
        self.changes.mezzo.files.as_deref().or(stored).unwrap_or_default()
    }

    pub(super) fn mounts(&self) -> &[ProjectMount] {
        self.unless_unset("mezzo.volumes").map(App::mounts).unwrap_or_default()
    }

    pub(super) fn port_mappings(&self) -> Option<&[PortMapping]> {
        let app = self.unless_unset("container.portMappings");
        let stored = app.and_then(|app| app.container.as_ref()?.port_mappings.as_deref());
        self.changes.container.port_mappings.as_deref().or(stored)
    }

    /// Returns the protocol of the first port, or `None` if the app has no port.
    pub(super) fn first_protocol(&self) -> Option<Protocol> {
        if let Some([mapping, ..]) = self.port_mappings() {
            return Some(mapping.protocol);
        }

        let app = self.unless_unset("portDefinitions");
        let stored = app.and_then(|app| app.port_definitions.as_ref());
        let ports = self.changes.port_definitions.applied_to(stored)?;
        ports.first().map(|port| port.protocol)
    }

    fn volumes(&self) -> &[ContainerVolume] {
        let stored = self.unless_unset("container.volumes").map(App::volumes);
        self.changes.container.volumes.as_deref().or(stored).unwrap_or_default()
    }

    fn parameters(&self) -> &[Parameter] {
        let docker = self.unless_unset("container.docker.parameters").and_then(App::docker);
        let stored = docker.map(|docker| &docker.parameters);
        changed_or_stored(&self.changes.container.docker.parameters, stored)
    }

    /// Returns the first network of the changes, and then that of the stored app.
    fn first_networks(&self) -> impl Iterator<Item = &Network> {
        let stored = self.stored.as_ref().and_then(|app| app.networks.first());
        self.changes.networks.first().into_iter().chain(stored)
    }

    /// Returns the stored app, unless the user has passed `--unset` with this argument.
    fn unless_unset(&self, argument: &str) -> Option<&App> {
        if self.removals.contains(argument) { None } else { self.stored.as_ref() }
    }
}

fn changed_or_stored<'a, T>(changed: &'a [T], stored: Option<&'a Vec<T>>) -> &'a [T] {
    match stored {
        Some(stored) if changed.is_empty() => stored,
        _ => changed,
    }
}

/// Adds items to a list. They replace the items that have the same key, in the position of the
/// first.
fn merge_by_key<T: Clone>(list: &[T], items: Vec<T>, key: fn(&T) -> &str) -> Vec<T> {
    let is_replaced = |old: &T| items.iter().any(|new| key(new) == key(old));
    let position = list.iter().position(is_replaced).unwrap_or(list.len());

    let mut merged = list.to_vec();
    merged.retain(|old| !is_replaced(old));
    merged.splice(position..position, items);
    merged
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn update(stored: Value) -> Draft {
        Draft::update(serde_json::from_value(stored).unwrap())
    }

    #[test]
    fn removes_secret_files_but_no_other_volumes() {
        let data = ContainerVolume::persistent("data", 1);
        let key = ContainerVolume::secret("key", "file:key");
        let mut draft = update(json!({ "container": { "volumes": [data, key] } }));

        assert!(draft.remove_secret_file("key"));
        assert!(!draft.remove_secret_file("data"));
        assert_eq!(draft.volumes(), [data]);
    }

    #[test]
    fn refuses_to_unset_the_id() {
        assert!(update(json!({ "id": "/a" })).unset(&["id".to_owned()]).is_err());
    }

    #[test]
    fn flags_do_not_build_on_unset_fields() {
        let stored = json!({
            "container": {
                "docker": { "parameters": [{ "key": "init", "value": "true" }] },
                "portMappings": [],
                "volumes": [{}],
            },
            "fetch": [{}],
            "healthChecks": [{}],
            "portDefinitions": [{}],
            "mezzo": {
                "autoscale": { "min": 1, "max": 2 },
                "files": [ConfigFile::default()],
                "routes": [{}],
            },
        });
        let check = |field: &str, is_set: fn(&Draft) -> bool| {
            let mut draft = update(stored.clone());
            assert!(is_set(&draft), "{field}");

            assert!(draft.unset(&[field.to_owned()]).is_ok(), "{field}");
            assert!(!is_set(&draft), "{field}");
        };

        check("container.docker", Draft::has_docker);
        check("container.docker.parameters", |draft| !draft.parameters().is_empty());
        check("container.portMappings", |draft| draft.port_mappings().is_some());
        check("container.volumes", |draft| !draft.volumes().is_empty());
        check("fetch", Draft::fetches_files);
        check("healthChecks", Draft::has_health_checks);
        check("portDefinitions", |draft| draft.first_protocol().is_some());
        check("mezzo.autoscale", Draft::has_stored_autoscaling);
        check("mezzo.files", |draft| !draft.files().is_empty());
        check("mezzo.routes", |draft| !draft.routes().is_empty());
    }
}
