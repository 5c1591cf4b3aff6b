//! The start of an agent with plugins: gets their descriptions, and adds their attributes and
//! resources.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::join_all;
use mezzo_proto::plugin::v1::DescribeResponse;
use mezzo_proto::v1::AgentInfo;
use mezzo_types::{AttributeSizeError, check_attribute_sizes};
use tokio::time::timeout;

use super::plugin::Plugin;
use super::store::Store;
use super::{AgentPlugins, InvalidResponse, PluginFlag, description};
use crate::Monitor;
use crate::socket::RetryTimer;

/// Maximum number of plugins. A launch calls them one after another.
const PLUGINS_MAX: usize = 8;
/// Maximum time by which plugins delay the recovery of running tasks.
const RESTART_DELAY_MAX: Duration = Duration::from_secs(2);
/// Resources that the built-in isolators enforce, even if the agent has none.
const BUILT_IN_RESOURCES: [&str; 5] = ["cpus", "mem", "disk", "ports", "gpus"];

/// The reason why an agent cannot start with its plugins.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("--plugin is given {0} times, but the limit is {PLUGINS_MAX}")]
    TooMany(usize),
    #[error("two plugins have the name '{0}'; rename one of them")]
    DuplicatePlugin(String),
    #[error(
        "plugin '{plugin}' adds the {kind} '{name}', which the agent or an earlier plugin already \
         defines; rename or remove one of them"
    )]
    Duplicate { plugin: String, kind: &'static str, name: String },
    #[error("plugin '{0}' has an invalid description")]
    Invalid(String, #[source] InvalidResponse),
    #[error("the attributes of plugin '{0}' exceed a size limit")]
    AttributeSizes(String, #[source] AttributeSizeError),
    #[error("could not create {0}")]
    Directory(PathBuf, #[source] io::Error),
}

impl AgentPlugins {
    /// Creates the clients, which keep their state in `directory`. Makes no calls.
    ///
    /// # Errors
    /// There are too many plugins, two have the same name, or the directory cannot be created.
    pub fn new(
        flags: &[PluginFlag],
        directory: &Path,
        monitor: &Monitor,
    ) -> Result<Self, SetupError> {
        if flags.len() > PLUGINS_MAX {
            return Err(SetupError::TooMany(flags.len()));
        }
        let mut names = BTreeSet::new();
        if let Some(duplicate) = flags.iter().find(|flag| !names.insert(&flag.name)) {
            return Err(SetupError::DuplicatePlugin(duplicate.name.clone()));
        }

        let store = Store::new(directory);
        if !flags.is_empty() {
            store.create().map_err(|error| SetupError::Directory(directory.to_owned(), error))?;
        }

        let plugin =
            |flag: &PluginFlag| Plugin::new(flag.clone(), monitor.add(&flag.name, &flag.socket));
        Ok(AgentPlugins { plugins: flags.iter().map(plugin).collect(), store, ..Self::default() })
    }

    /// Gets the plugins' descriptions. For a plugin that is down, a new agent waits, and an agent
    /// that has registered before uses the stored description, if any.
    pub async fn describe(&mut self, is_new_agent: bool) {
        let store = &self.store;
        let describe = self.plugins.iter_mut().map(|plugin| async move {
            plugin.description = if is_new_agent {
                Some(wait_for_description(plugin).await)
            } else {
                match timeout(RESTART_DELAY_MAX, plugin.connect()).await {
                    Ok(Ok((_, _, description))) => Some(description),
                    _ => store.load_description(&plugin.flag.name),
                }
            };
            if let Some(description) = &plugin.description {
                plugin.set_calls(description);
            }
        });
        join_all(describe).await;
    }

    /// Adds the plugins' attributes and resources to `info`. The resources are reserved for
    /// `default_role`.
    ///
    /// # Errors
    /// A name is already in use, or the attributes are too large.
    pub fn extend(&self, info: &mut AgentInfo, default_role: &str) -> Result<(), SetupError> {
        let attributes = info.attributes.iter().map(|attribute| attribute.name.as_str());
        let resources = info.resources.iter().map(|resource| resource.name.as_str());
        let mut taken = BTreeSet::from_iter(names(attributes, resources.chain(BUILT_IN_RESOURCES)));

        for (plugin, described) in self.descriptions() {
            for (kind, name) in names(described.attributes.keys(), described.resources.keys()) {
                if !taken.insert((kind, name.clone())) {
                    return Err(SetupError::Duplicate { plugin: plugin.to_owned(), kind, name });
                }
            }

            let invalid = |problem| SetupError::Invalid(plugin.to_owned(), problem);
            let resources = description::resources(&described.resources, default_role);
            info.resources.extend(resources.map_err(invalid)?.to_proto());
            info.attributes.extend(description::attributes(described).map_err(invalid)?);
            check_attribute_sizes(&info.attributes)
                .map_err(|error| SetupError::AttributeSizes(plugin.to_owned(), error))?;
        }
        Ok(())
    }

    /// Stores the descriptions for the next start. Call it once the agent has recovered with them.
    /// A failure is only logged, because an agent must be able to start on a full disk.
    pub fn save_descriptions(&self) {
        for (plugin, description) in self.descriptions() {
            if let Err(error) = self.store.save_description(plugin, description) {
                tracing::warn!(plugin, %error, "could not store the description of a plugin");
            }
        }
    }

    fn descriptions(&self) -> impl Iterator<Item = (&str, &DescribeResponse)> {
        let plugins = self.plugins.iter();
        plugins.filter_map(|plugin| Some((plugin.flag.name.as_str(), plugin.description.as_ref()?)))
    }
}

fn names<N: Into<String>>(
    attributes: impl Iterator<Item = N>,
    resources: impl Iterator<Item = N>,
) -> impl Iterator<Item = (&'static str, String)> {
    let attributes = attributes.map(|name| ("attribute", name.into()));
    attributes.chain(resources.map(|name| ("resource", name.into())))
}

async fn wait_for_description(plugin: &Plugin) -> DescribeResponse {
    let mut retry = RetryTimer::new();
    let mut last_error = String::new();
    loop {
        let error = match plugin.connect().await {
            Ok((_, _, description)) => return description,
            Err(error) => error.to_string(),
        };
        if error != last_error {
            tracing::warn!("waiting to register, because plugin '{}' {error}", plugin.flag.name);
            last_error = error;
        }
        retry.wait().await;
    }
}
