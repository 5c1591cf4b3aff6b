//! The size of a launch. A launch can be many thousand times larger than its definition, because it
//! repeats a secret's source for each reference, and a pod's settings for each container.

use std::collections::BTreeMap;

use mezzo_toolkit::master_limits::{
    LAUNCH_BYTES_MAX, SizeError, check_executor, check_size, check_task,
};
use prost::Message;

use crate::{App, EnvValue, Labels, Launch};

/// Size that each variable, label and volume has in addition to its texts. It exceeds the size on
/// the wire, because short entries take far more memory than that.
const ENTRY_BYTES: usize = 64;
/// Maximum number of variables that each container of a pod gets for one endpoint.
const VARIABLES_PER_ENDPOINT: usize = 6;
/// Maximum size of all tasks of a gang. The scheduler builds them at once, and sends them in one
/// call, which also needs room for the peers' names.
const GANG_BYTES_MAX: usize = 16 << 20;

impl App {
    /// Checks that the tasks of an instance are small enough to be built. The work is proportional
    /// to the definition.
    ///
    /// # Errors
    /// The repeated parts are too large. [`validate`](Self::validate) refuses such a definition,
    /// but loading a stored definition does not.
    pub fn check_expansion(&self) -> Result<(), SizeError> {
        let bytes = if self.is_pod() { pod_bytes(self) } else { app_bytes(self) };
        let part = "the variables, labels and volumes of all containers, with a secret's source for each reference,";
        check_size(part, bytes, LAUNCH_BYTES_MAX)
    }

    /// Checks that the master accepts the sizes of an instance's tasks.
    ///
    /// # Errors
    /// A task, its executor, or a part of either is too large, or the tasks of a gang together.
    pub fn check_launch(&self) -> Result<(), SizeError> {
        self.check_expansion()?;

        let host_ports = vec![u16::MAX; self.ports().count()];
        let launch = Launch { host_ports, ..Launch::placeholder(self) };
        if !self.is_pod() {
            let task = self.task_info(&launch);
            check_task(&task)?;
            let ranks = self.gang().map_or(0, |gang| gang.size as usize);
            return check_size("all tasks of the gang", ranks * task.encoded_len(), GANG_BYTES_MAX);
        }

        let group = self.task_group(&launch, str::to_owned);
        check_executor(&group.executor)?;
        for task in &group.task_group.tasks {
            check_task(task)?;
        }
        Ok(())
    }
}

/// Leaves out the fields that a task has only once, because the size of the JSON limits those.
fn app_bytes(app: &App) -> usize {
    let mut bytes = variable_bytes(app, &app.env) + label_bytes(&app.labels);
    for volume in app.volumes() {
        bytes += ENTRY_BYTES + source_bytes(app, volume.secret.as_ref());
    }
    bytes
}

fn pod_bytes(pod: &App) -> usize {
    let mut inherited = variable_bytes(pod, &pod.env) + label_bytes(&pod.labels);
    inherited += pod.user.as_ref().map_or(0, String::len);
    inherited += pod.mezzo.pre_stop_command().map_or(0, str::len);
    for port in pod.ports() {
        inherited += VARIABLES_PER_ENDPOINT * (ENTRY_BYTES + port.name.map_or(0, str::len));
    }

    let mut volumes = BTreeMap::new();
    for volume in &pod.pod_volumes {
        let path = volume.host.as_ref().map_or(0, String::len);
        volumes.insert(&volume.name, path + source_bytes(pod, volume.secret.as_ref()));
    }

    let mut bytes = 0;
    for container in &pod.containers {
        let pull_config = container.image.as_ref().and_then(|image| image.pull_config.as_ref());
        bytes += inherited
            + variable_bytes(pod, &container.environment)
            + label_bytes(&container.labels)
            + source_bytes(pod, pull_config.map(|config| &config.secret));
        for file in pod.mezzo.files.iter().filter(|file| file.is_for(&container.name)) {
            bytes += ENTRY_BYTES + file.path.len() + file.content.len();
        }
        for mount in &container.volume_mounts {
            bytes += ENTRY_BYTES + volumes.get(&mount.name).copied().unwrap_or(0);
        }
    }
    bytes
}

fn variable_bytes(app: &App, variables: &BTreeMap<String, EnvValue>) -> usize {
    let mut bytes = 0;
    for (name, value) in variables {
        bytes += ENTRY_BYTES + name.len();
        bytes += match value {
            EnvValue::Text(text) => text.len(),
            EnvValue::Secret(reference) => source_bytes(app, Some(&reference.secret)),
        };
    }
    bytes
}

/// Each label also becomes a variable, and a further variable lists the keys.
fn label_bytes(labels: &Labels) -> usize {
    labels.iter().map(|(key, value)| 2 * (ENTRY_BYTES + key.len() + value.len()) + key.len()).sum()
}

fn source_bytes(app: &App, secret: Option<&String>) -> usize {
    secret.and_then(|name| app.secrets.get(name)).map_or(0, |secret| secret.source.len())
}
