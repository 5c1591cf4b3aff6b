//! The flags for the image and the volumes.

use serde_json::{Value, json};

use super::Draft;
use crate::arguments::local_file::check_volume_source;
use crate::output::failure::Failure;
use crate::task::run::parse_docker_option;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Container")]
pub(super) struct ContainerFlags {
    /// Container image, such as nginx:1.29. As with `docker run`, the command follows the image's entrypoint.
    #[arg(long)]
    pub(super) image: Option<String>,

    /// Check the registry for a newer version whenever a task starts.
    #[arg(long)]
    always_pull: bool,

    /// Secret with registry credentials, as a Docker configuration file [default: the role's `mezzo secret login`]
    #[arg(long, value_name = "SECRET")]
    pull_secret: Option<String>,

    /// Program to run instead of the image's entrypoint.
    #[arg(long, value_name = "PROGRAM")]
    entrypoint: Option<String>,

    /// Long option of `docker run`, such as shm-size=1g or tmpfs=/tmp; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_docker_option)]
    docker_option: Vec<(String, String)>,

    /// Mount an absolute path of the agent, or ./PATH of the sandbox; may be repeated. For a local file, use --file.
    #[arg(short, long, value_name = "SOURCE:TARGET[:ro]", value_parser = parse_volume)]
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

fn parse_volume(text: &str) -> Result<Value, &'static str> {
    let (source, target, mode) = match Vec::from_iter(text.split(':'))[..] {
        [source, target] | [source, target, "rw"] => (source, target, "RW"),
        [source, target, "ro"] => (source, target, "RO"),
        _ => return Err("use SOURCE:TARGET or SOURCE:TARGET:ro, for example /srv/data:/data"),
    };
    if !source.starts_with(['/', '.']) {
        return Err(
            "a named volume would be empty on the next agent; use a path, or give an app a --persistent-volume",
        );
    }
    Ok(json!({ "hostPath": source, "containerPath": target, "mode": mode }))
}
