//! The job behind `mezzo app run`.
//!
//! The image's entrypoint gets the command as its arguments. If the app has `cmd` or an entrypoint
//! of its own, the command replaces that. The caller needs the same permissions as for the app.

use serde::{Deserialize, Serialize};

use crate::api::RunCommand;
use crate::{
    App, Container, ContainerVolume, EnvValue, Extensions, Invalid, Job, Labels, PathId,
    UnreachableStrategy, VolumeMode, task,
};

/// The key `mezzo.job.oneOff`. Such a job starts at most one process, and is then removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields)]
pub struct OneOff {
    /// True if the task continues without a client.
    pub detach: bool,
    /// True to keep standard input open until a client closes it.
    pub stdin: bool,
}

impl App {
    /// Returns `mezzo.job.oneOff`.
    pub fn one_off(&self) -> Option<OneOff> {
        self.mezzo.job.as_ref()?.one_off
    }

    /// Returns a job that runs a command with this app's image, variables, secrets, files, network
    /// and the project's volumes of its index 0. It lacks the ports, checks, labels and the other
    /// volumes that have a sole writer.
    ///
    /// # Errors
    /// The app is a pod, or the command or a variable is invalid.
    pub fn to_one_off(&self, id: PathId, request: RunCommand) -> Result<App, Invalid> {
        let RunCommand { command, env, tty, detach, stdin } = request;
        if self.is_pod() {
            let rule = format!("'{}' is a pod; use `mezzo app exec` instead", self.id);
            return Err(Invalid::at("/containers", rule));
        }
        if command.is_empty() {
            return Err(Invalid::at("/command", "must not be empty"));
        }

        let job = Job { one_off: Some(OneOff { detach, stdin }), ..Job::default() };
        let settings = App {
            instances: 0,
            unreachable_strategy: UnreachableStrategy::Disabled,
            mezzo: Extensions { job: Some(job), ..Extensions::default() },
            ..App::default()
        };
        let mut app = App {
            id,
            tty: tty.then_some(true),
            labels: Labels::new(),
            executor: String::new(),
            executor_resources: None,
            port_definitions: self.port_definitions.as_ref().map(|_| Vec::new()),
            require_ports: false,
            health_checks: Vec::new(),
            readiness_checks: Vec::new(),
            check: None,
            container: self.container.clone().map(|container| self.shareable_part(container)),
            ..App::join(self, &settings)
        };

        // The app's names must keep leading to its instances.
        app.mezzo.segment_names.clear();
        app.mezzo.links.retain(|_, target| target != mezzo_types::LINK_TO_SELF);
        app.mezzo.pre_stop = None;
        app.mezzo.healthcheck = None;
        app.env.extend(env.into_iter().map(|(name, value)| (name, EnvValue::Text(value))));
        set_command(&mut app, command);
        app.validate()?;
        Ok(app)
    }

    /// Removes the ports and volumes that an instance of this app needs for itself.
    fn shareable_part(&self, mut container: Container) -> Container {
        container.volumes.retain(|volume| self.can_share(volume));
        if let Some(mappings) = &mut container.port_mappings {
            mappings.clear();
        }
        if self.is_sole_writer()
            && let Some(docker) = &mut container.docker
        {
            docker
                .parameters
                .retain(|entry| !matches!(&*entry.key, "volume" | "volume-driver" | "mount"));
        }

        // `/etc/hosts` would lead the app's name to the run itself.
        if let Some(docker) = &mut container.docker {
            let own_name = self.id.segments().next_back();
            docker
                .parameters
                .retain(|entry| entry.key != "hostname" || Some(&*entry.value) != own_name);
        }
        container
    }

    fn can_share(&self, volume: &ContainerVolume) -> bool {
        let is_read_only = volume.mode != Some(VolumeMode::Rw);
        match (&volume.external, &volume.host_path) {
            (Some(external), _) => is_read_only || external.shared,
            // A relative path lies in a persistent volume.
            (_, Some(path)) => path.starts_with('/') && (is_read_only || !self.is_singleton()),
            _ => volume.secret.is_some() || volume.image.is_some(),
        }
    }
}

/// Replaces the command. The image's entrypoint applies only if it applies to the app.
fn set_command(app: &mut App, mut words: Vec<String>) {
    let docker = app.container.iter_mut().flat_map(|container| &mut container.docker);
    let mut parameters = docker.flat_map(|docker| &mut docker.parameters);

    if let Some(line) = &mut app.cmd {
        *line = format!("exec {}", task::shell_words(&words));
        return;
    }
    if let Some(entrypoint) = parameters.rfind(|parameter| parameter.key == "entrypoint") {
        entrypoint.value = words.remove(0);
    }
    app.args = words;
}
