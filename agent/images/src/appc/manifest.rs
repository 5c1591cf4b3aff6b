//! The image manifest of the App Container specification.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::image_config::ImageConfig;
use crate::manifest::{ManifestError, parse_json};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    ac_kind: String,
    app: Option<App>,
    dependencies: Option<Vec<IgnoredAny>>,
}

/// The lists are optional, because tools that are written in Go store an empty list as `null`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct App {
    exec: Option<Vec<String>>,
    environment: Option<Vec<Variable>>,
    working_directory: String,
    user: String,
    group: String,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: String,
}

/// Returns the defaults that a manifest sets for containers.
pub(super) fn parse(bytes: &[u8]) -> Result<ImageConfig, ManifestError> {
    let manifest: Manifest = parse_json("manifest", bytes)?;
    if manifest.ac_kind != "ImageManifest" {
        return Err(ManifestError::Invalid("the acKind of its manifest is not ImageManifest"));
    }
    if manifest.dependencies.is_some_and(|dependencies| !dependencies.is_empty()) {
        return Err(ManifestError::Invalid("it has dependencies, which are not supported"));
    }

    let App { exec, environment, working_directory, user, group } =
        manifest.app.unwrap_or_default();
    let variables = environment.into_iter().flatten();
    let config = ImageConfig {
        user: if user.is_empty() || group.is_empty() { user } else { format!("{user}:{group}") },
        env: variables.map(|Variable { name, value }| format!("{name}={value}")).collect(),
        // Mesos' `appc/runtime` isolator treats `exec` as `docker/runtime` treats a Cmd without an
        // Entrypoint.
        cmd: exec.unwrap_or_default(),
        working_dir: working_directory,
        ..ImageConfig::default()
    };
    config.check()?;
    Ok(config)
}
