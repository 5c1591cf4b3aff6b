//! The flags for the image and the volumes.

use mezzo_apps_model::ExternalVolume;
use serde_json::{Value, json};

use super::Draft;
use crate::arguments::external_volume::{ExternalVolumeError, ExternalVolumeFlag};
use crate::arguments::local_file::check_volume_source;
use crate::output::failure::Failure;
use crate::task::run::parse_docker_option;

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
    volume: Vec<Value>,
}

impl ContainerFlags {
    /// Refuses a local file as a volume, unless the app fetches files into its sandbox.
    pub(super) fn check_volumes(&self, draft: &Draft) -> Result<(), Failure> {
        if !draft.get("fetch")[0].is_null() {
            return Ok(());
        }
        for volume in &self.volume {
            let path = |key: &str| volume[key].as_str().unwrap_or_default();
            check_volume_source(path("hostPath"), path("containerPath"))?;
        }
        Ok(())
    }

    pub(super) fn write(&self, draft: &mut Draft) {
        if self.image.is_some() && draft.get("container/docker").is_null() {
            draft.set("container/type", "DOCKER");
        }
        draft.set("container/docker/image", &self.image);
        draft.set("container/docker/forcePullImage", self.always_pull.then_some(true));
        draft.set(
            "container/docker/pullConfig/secret",
            self.pull_secret.as_ref().and(Some("pull-config")),
        );
        draft.set("secrets/pull-config/source", &self.pull_secret);
        let entrypoint = self.entrypoint.clone().map(|program| ("entrypoint".to_owned(), program));
        let options = self.docker_option.iter().chain(&entrypoint);
        let parameters = options.map(|(key, value)| json!({ "key": key, "value": value }));
        draft.merge_list("container/docker/parameters", "key", parameters.collect());
        draft.merge_list("container/volumes", "containerPath", self.volume.clone());
    }
}

#[derive(Debug, thiserror::Error)]
enum VolumeError {
    #[error("use SOURCE:TARGET or SOURCE:TARGET:ro, for example /srv/data:/data")]
    Syntax,
    #[error(
        "a named volume would be empty on the next agent; add :driver=DRIVER for an external volume, use a path, or give an app a --persistent-volume"
    )]
    NoDriver,
    #[error(transparent)]
    External(#[from] ExternalVolumeError),
}

fn parse_volume(text: &str) -> Result<Value, VolumeError> {
    if let Some(flag) = ExternalVolumeFlag::parse(text)? {
        let mut external = ExternalVolume::new(flag.name, flag.driver, flag.options);
        external.shared = flag.shared;
        let mode = if flag.read_only { "RO" } else { "RW" };
        return Ok(json!({ "external": external, "containerPath": flag.target, "mode": mode }));
    }
    let (source, target, mode) = match Vec::from_iter(text.split(':'))[..] {
        [source, target] | [source, target, "rw"] => (source, target, "RW"),
        [source, target, "ro"] => (source, target, "RO"),
        _ => return Err(VolumeError::Syntax),
    };
    if !source.starts_with(['/', '.']) {
        return Err(VolumeError::NoDriver);
    }
    Ok(json!({ "hostPath": source, "containerPath": target, "mode": mode }))
}
