//! Isolators and hooks: the calls that an agent makes to its plugins during the life of a
//! container.
//!
//! | Module | Contents |
//! |---|---|
//! | `flag`, `setup` | `--plugin`, and the attributes and resources that plugins add at the agent's start |
//! | `plugin`, `session` | The calls to one plugin, and the connection that carries them |
//! | `description`, `response` | Validation of the plugins' responses |
//! | `table`, `store` | The containers in memory and on disk |

pub(crate) mod description;
mod error;
mod flag;
pub(crate) mod plugin;
pub(crate) mod response;
mod session;
mod setup;
mod store;
mod table;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_proto::plugin::v1::container::Kind;
use mezzo_proto::plugin::v1::{
    AttachResponse, Call, CleanupResponse, Container, PrepareResponse, UpdateResponse,
};
use mezzo_types::Resources;

pub use self::description::amounts;
pub use self::error::{CallError, InvalidResponse, PluginError};
pub use self::flag::{FlagError, OnFailure, PluginFlag, socket_flag};
use self::plugin::Plugin;
pub use self::response::{DeviceNode, Isolation, Limitation};
pub use self::setup::SetupError;
use self::store::{Record, Store};
use self::table::Table;
use crate::health::shortened;

/// The plugins of an agent, in the order of their flags. The default has no plugins.
///
/// ```text
/// prepare ─▶ isolate ─▶ attach ─▶ update, limitation ─▶ mark_ended ─▶ cleanup
///                       recover ─▶
/// ```
///
/// The methods ignore a container that neither `prepare` nor `recover` has added. `isolate`,
/// `update`, `cleanup` and `recover` block briefly on the file system.
#[derive(Debug, Default)]
pub struct AgentPlugins {
    plugins: Vec<Plugin>,
    table: Table,
    store: Store,
}

/// The combined responses to `Prepare`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hooks {
    pub environment: BTreeMap<String, String>,
    /// Includes the labels that plugins gave the container's parent.
    pub labels: BTreeMap<String, String>,
}

impl AgentPlugins {
    pub fn is_empty(&self) -> bool {
        self.plugins.is_empty()
    }

    /// Loads the records of the `existing` containers, and deletes all other records. An element of
    /// `existing` stands in for a missing record. Makes no calls.
    pub fn recover(&self, existing: Vec<Container>) {
        let mut stored = self.store.load_records();
        for container in existing {
            let pid = container.pid;
            let mut record = stored.remove(&container.id).unwrap_or_else(|| Record::new(container));
            record.container.pid = pid;
            self.table.insert(record);
        }

        for id in stored.keys() {
            self.store.remove_record(id);
        }
    }

    /// Keeps all plugins connected and synchronized until the future is dropped. Start it after
    /// [`recover`](Self::recover), or the plugins would remove the state of running containers.
    pub async fn run(self: Arc<Self>) {
        let sessions = self.plugins.iter().map(|plugin| session::run(plugin, &self.table));
        futures::future::join_all(sessions).await;
    }

    /// Checks the plugins that every launch needs.
    ///
    /// # Errors
    /// One of them is down.
    pub fn check_connected(&self) -> Result<(), PluginError> {
        match self.plugins.iter().find(|plugin| plugin.blocks_launches()) {
            Some(plugin) => Err(PluginError::Down(plugin.flag.name.clone())),
            None => Ok(()),
        }
    }

    /// Adds a container and calls `Prepare`. The caller must call [`cleanup`](Self::cleanup), even
    /// after an error.
    ///
    /// # Errors
    /// A plugin failed or rejected the container, or two plugins set the same key.
    pub async fn prepare(&self, mut container: Container) -> Result<Hooks, PluginError> {
        self.table.insert(Record::new(container.clone()));

        let mut hooks = Hooks { labels: self.labels(&container.parent_id), ..Hooks::default() };
        let mut owners = BTreeMap::new();
        for plugin in self.selected(&container) {
            // The master offers a task's resources again before the plugin has taken them back in
            // `Cleanup`.
            if plugin.provides_for(&container) {
                self.table.wait_for_cleanups(plugin.flag.timeout).await;
            }

            let PrepareResponse { environment, labels, rejection } =
                plugin.call(Call::Prepare, &container, response::hooks).await?;
            let name = &plugin.flag.name;
            if !rejection.is_empty() {
                let message = shortened(&rejection);
                return Err(PluginError::Rejected { plugin: name.clone(), message });
            }

            claim(&mut owners, name, "variable", environment.keys())?;
            claim(&mut owners, name, "label", labels.keys())?;
            container.labels.extend(labels.clone());
            hooks.labels.extend(labels);
            hooks.environment.extend(environment);
        }

        self.table.with(&container.id, |record| {
            record.container.labels = container.labels;
            record.labels = hooks.labels.clone();
        });
        Ok(hooks)
    }

    /// Calls `Isolate`, and stores the container's labels, mounts and devices.
    ///
    /// # Errors
    /// A plugin failed, two mounts have the same path, or the record could not be written.
    pub async fn isolate(
        &self,
        id: &str,
        sandbox: String,
        cgroups: BTreeMap<String, String>,
    ) -> Result<Isolation, PluginError> {
        let mut all = Isolation::default();
        let mut owners = BTreeMap::new();
        self.table.with(id, |Record { container, .. }| {
            container.sandbox = sandbox;
            container.cgroups = cgroups;
        });
        let Some(container) = self.table.container(id) else { return Ok(all) };

        for plugin in self.selected(&container) {
            let validate = |response| Isolation::resolve(response, &container);
            let Isolation { mounts, devices } =
                plugin.call(Call::Isolate, &container, validate).await?;
            let paths = mounts.iter().map(|mount| &mount.container_path);
            claim(&mut owners, &plugin.flag.name, "mount", paths)?;
            all.mounts.extend(mounts);
            all.devices.extend(devices);
        }

        // A mount must follow the mounts of its parent directories.
        all.mounts.sort_by_key(|mount| mount.container_path.len());
        self.table.with(id, |record| record.isolation = all.clone());
        self.save(id).map(|()| all)
    }

    /// Returns whether the container's first process must wait for [`attach`](Self::attach).
    pub fn needs_attach(&self, id: &str) -> bool {
        let plugins = self.table.with(id, |record| self.selected(&record.container));
        plugins.into_iter().flatten().any(|plugin| plugin.implements(Call::Attach))
    }

    /// Records the container's first process.
    pub fn set_pid(&self, id: &str, pid: i32) {
        self.table.with(id, |record| record.container.pid = pid);
    }

    /// Calls `Attach`.
    ///
    /// # Errors
    /// A plugin failed.
    pub async fn attach(&self, id: &str, pid: i32) -> Result<(), PluginError> {
        self.set_pid(id, pid);
        let Some(container) = self.table.container(id) else { return Ok(()) };
        for plugin in self.selected(&container) {
            plugin.call(Call::Attach, &container, Ok::<AttachResponse, _>).await?;
        }
        Ok(())
    }

    /// Records new resources and calls `Update`. All plugins get the call even if one fails, so a
    /// second update with the previous resources undoes the change.
    ///
    /// # Errors
    /// A plugin failed, or could not learn of the new resources.
    pub async fn update(&self, id: &str, resources: &Resources) -> Result<(), PluginError> {
        if self.is_empty() {
            return Ok(());
        }
        let Some(before) = self.table.container(id) else { return Ok(()) };

        let container = Container { resources: amounts(resources), ..before.clone() };
        if let Some(plugin) = self.plugins.iter().find(|plugin| plugin.misses(&before, &container))
        {
            return Err(PluginError::LateResources(plugin.flag.name.clone()));
        }

        self.table.with(id, |record| record.container.resources = container.resources.clone());
        let mut result = self.save(id);
        for plugin in &self.plugins {
            if plugin.applies_to(&before) || plugin.applies_to(&container) {
                let updated = plugin.call(Call::Update, &container, Ok::<UpdateResponse, _>).await;
                result = result.and(updated.map(drop));
            }
        }
        result
    }

    /// Resolves when a plugin has reported that the container exceeded a limit.
    pub fn limitation(&self, id: &str) -> impl Future<Output = Limitation> + Send + use<> {
        self.table.limitation(id)
    }

    /// Returns the labels that plugins gave the container.
    pub fn labels(&self, id: &str) -> BTreeMap<String, String> {
        self.table.with(id, |record| record.labels.clone()).unwrap_or_default()
    }

    /// Returns the devices that plugins gave the container.
    pub fn devices(&self, id: &str) -> Vec<DeviceNode> {
        self.table.with(id, |record| record.isolation.devices.clone()).unwrap_or_default()
    }

    /// Records that the container's command has ended or will never start. If the container has
    /// resources of a plugin, new containers with such resources now wait for its `Cleanup`.
    pub fn mark_ended(&self, id: &str) {
        let has_resources = self.table.with(id, |Record { container, .. }| {
            container.pid = 0;
            self.plugins.iter().any(|plugin| plugin.provides_for(container))
        });
        if has_resources == Some(true) {
            self.table.begin_cleanup(id);
        }
    }

    /// Removes a container, and calls `Cleanup` in reverse order. Never fails: the `Synchronize`
    /// after a failed call no longer lists the container.
    pub async fn cleanup(&self, id: &str) {
        let Some(Record { container, .. }) = self.table.remove(id) else { return };
        // An executor may have had other resources before, and those of a container without a
        // record are unknown.
        let concerns_all = matches!(container.kind(), Kind::Executor | Kind::Unspecified);
        for plugin in self.plugins.iter().rev() {
            if concerns_all || plugin.applies_to(&container) {
                let _ = plugin.call(Call::Cleanup, &container, Ok::<CleanupResponse, _>).await;
            }
        }
        self.store.remove_record(id);
        self.table.end_cleanup(id);
    }

    fn selected(&self, container: &Container) -> Vec<&Plugin> {
        self.plugins.iter().filter(|plugin| plugin.applies_to(container)).collect()
    }

    fn save(&self, id: &str) -> Result<(), PluginError> {
        let Some(record) = self.table.with(id, |record| record.clone()) else { return Ok(()) };
        self.store.save_record(&record).map_err(PluginError::Store)
    }
}

/// Records in `owners` that `plugin` sets `keys`. Fails if a key of that kind is already set.
fn claim<'a>(
    owners: &mut BTreeMap<(&'static str, String), String>,
    plugin: &str,
    kind: &'static str,
    keys: impl Iterator<Item = &'a String>,
) -> Result<(), PluginError> {
    for key in keys {
        if let Some(first) = owners.insert((kind, key.clone()), plugin.to_owned()) {
            let second = plugin.to_owned();
            let key = key.clone();
            return Err(PluginError::Conflict { first, second, kind, key });
        }
    }
    Ok(())
}
