//! Volumes that are secrets: files in the container's memory, with links to them where the task wants them.

use std::os::fd::AsFd;

use mezzo_agent_container::ContainerSpec;
use mezzo_agent_launcher::SECRETS;
use mezzo_types::validate_container_path;
use nix::errno::Errno;
use nix::sys::stat::{Mode, mkdirat};

use crate::sandbox::{Owner, Sandbox};
use crate::secrets::{Recipient, SecretError, Secrets};
use crate::volumes::put_link;

/// Maximum total size of a container's secret files.
const ALL_BYTES: usize = 512 << 10;

/// Failure to provide a container's secret files.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileError {
    #[error("could not resolve the secret at '{path}'")]
    Secret {
        path: String,
        #[source]
        source: SecretError,
    },
    #[error("the container path '{path}' of a secret {rule}")]
    Path { path: String, rule: &'static str },
    #[error("the secret at '{path}' exceeds the total limit of {ALL_BYTES} bytes")]
    Many { path: String },
    #[error("could not link the secret at '{path}' in the sandbox")]
    Link {
        path: String,
        #[source]
        source: std::io::Error,
    },
}

/// Creates the links and returns the contents of all secret files. Blocks briefly.
pub(super) fn place(
    spec: &ContainerSpec,
    secrets: &Secrets,
    sandbox: &Sandbox,
    owner: Owner,
) -> Result<Vec<Vec<u8>>, SecretFileError> {
    let volumes =
        spec.container().map(|container| container.volumes.as_slice()).unwrap_or_default();
    let role = spec.role();
    let mut contents = Vec::new();
    for volume in volumes {
        let path = || volume.container_path.clone();
        let source = volume.source.as_ref().and_then(|source| source.secret.as_ref());
        let Some(secret) = source else { continue };
        if let Err(rule) = validate_container_path(&volume.container_path) {
            return Err(SecretFileError::Path { path: path(), rule });
        }
        let content =
            secrets.resolve(secret, Recipient { framework: &spec.framework, role: &role });
        let content = content.map_err(|source| SecretFileError::Secret { path: path(), source })?;
        let target = sandbox.path.join(SECRETS).join(contents.len().to_string());
        put_link(sandbox.directory.as_fd(), &volume.container_path, &target, owner)
            .map_err(|source| SecretFileError::Link { path: path(), source })?;
        contents.push(content);
        if contents.iter().map(Vec::len).sum::<usize>() > ALL_BYTES {
            return Err(SecretFileError::Many { path: path() });
        }
    }
    if !contents.is_empty() {
        let made = mkdirat(&sandbox.directory, SECRETS, Mode::S_IRWXU);
        let failed =
            |errno: Errno| SecretFileError::Link { path: SECRETS.to_owned(), source: errno.into() };
        made.map_err(failed)?;
    }
    Ok(contents)
}
