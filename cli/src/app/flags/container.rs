//! The flags for the image and the volumes.

use mezzo_apps_model::{ContainerVolume, Engine, ExternalVolume, Parameter, SecretRef, VolumeMode};

use super::Draft;
use crate::arguments::external_volume::{ExternalVolumeError, ExternalVolumeFlag};
use crate::arguments::local_file::check_volume_source;
use crate::output::failure::Failure;
use crate::task::run::parse_docker_option;

/// The key of `--pull-secret` in the definition's `secrets`.
const PULL_SECRET_KEY: &str = "pull-config";

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Container")]
pub(super) struct ContainerFlags {
    /// Container image, such as nginx:1.29. As with `docker run`, the command follows the image's
    /// entrypoint.
    #[arg(long)]
    pub(super) image: Option<String>,

    /// Check the registry for a newer version whenever a task starts.
    #[arg(long)]
    always_pull: bool,

    /// Secret with registry credentials, as a Docker configuration file [default: the role's
    /// `mezzo secret login`]
    #[arg(long, value_name = "SECRET")]
    pull_secret: Option<String>,

    /// Program to run instead of the image's entrypoint.
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,

    /// Long option of `docker run`, such as shm-size=1g or tmpfs=/tmp; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_docker_option)]
    docker_option: Vec<(String, String)>,

    /// Mount an absolute path of the agent, ./PATH of the sandbox, or an external volume; may be
    /// repeated. For a local file, use --file.
    ///
    /// OPTIONS are separated by commas; ro forbids writing. With driver=DRIVER, SOURCE names a
    /// volume of a plugin; opt=KEY=VALUE passes an option to the plugin, and shared allows several
    /// writers at once.
    #[arg(short, long, value_name = "SOURCE:TARGET[:OPTIONS]", value_parser = parse_volume)]
    volume: Vec<ContainerVolume>,
}

impl ContainerFlags {
    /// Refuses a local file as a volume, unless the app fetches files into its sandbox.
    pub(super) fn check_volumes(&self, draft: &Draft) -> Result<(), Failure> {
        if draft.fetches_files() {
            return Ok(());
        }
        for volume in &self.volume {
            let source = volume.host_path.as_deref().unwrap_or_default();
            check_volume_source(source, &volume.container_path)?;
        }
        Ok(())
    }

    pub(super) fn write(&self, draft: &mut Draft) {
        if self.image.is_some() && !draft.has_docker() {
            draft.changes.container.engine = Some(Engine::Docker);
        }

        let docker = &mut draft.changes.container.docker;
        docker.image.clone_from(&self.image);
        docker.force_pull_image = self.always_pull.then_some(true);
        if let Some(source) = &self.pull_secret {
            docker.pull_config = Some(SecretRef { secret: PULL_SECRET_KEY.to_owned() });
            draft.changes.add_secret(PULL_SECRET_KEY, source);
        }

        let entrypoint = self.entrypoint.clone().map(|program| ("entrypoint".to_owned(), program));
        let options = self.docker_option.iter().cloned().chain(entrypoint);
        draft.add_parameters(options.map(|(key, value)| Parameter { key, value }).collect());
        draft.add_volumes(self.volume.clone());
    }
}

#[derive(Debug, thiserror::Error)]
enum VolumeError {
    #[error("use SOURCE:TARGET or SOURCE:TARGET:ro, for example /srv/data:/data")]
    Syntax,
    #[error(
        "a named volume would be empty on the next agent; use --mount for a volume of the project, add :driver=DRIVER for an external volume, or use a path"
    )]
    NoDriver,
    #[error(transparent)]
    External(#[from] ExternalVolumeError),
}

fn parse_volume(text: &str) -> Result<ContainerVolume, VolumeError> {
    if let Some(flag) = ExternalVolumeFlag::parse(text)? {
        let mut external = ExternalVolume::new(flag.name, flag.driver, flag.options);
        external.shared = flag.shared;
        let mode = if flag.read_only { VolumeMode::Ro } else { VolumeMode::Rw };
        return Ok(ContainerVolume::external(flag.target, external, mode));
    }

    let (source, target, mode) = match Vec::from_iter(text.split(':'))[..] {
        [source, target] | [source, target, "rw"] => (source, target, VolumeMode::Rw),
        [source, target, "ro"] => (source, target, VolumeMode::Ro),
        _ => return Err(VolumeError::Syntax),
    };
    if !source.starts_with(['/', '.']) {
        return Err(VolumeError::NoDriver);
    }
    Ok(ContainerVolume::host(target, source, mode))
}
