//! Secret volumes: files that exist only in the container's memory, with symbolic links to them at the requested paths.

use std::os::fd::AsFd;
use std::path::Path;

use mezzo_agent_container::ContainerSpec;
use mezzo_agent_launcher::SECRETS;
use mezzo_types::{ContainerRequest, VolumeSource};
use nix::errno::Errno;
use nix::sys::stat::{Mode, mkdirat};
use tokio_util::sync::CancellationToken;

use crate::sandbox::{FileOwner, Sandbox};
use crate::secrets::{Recipient, SecretError, Secrets};
use crate::volumes::put_link;

/// Maximum total size of a container's secret files.
const TOTAL_BYTES_MAX: usize = 512 << 10;

/// Failure to provide a container's secret files.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretFileError {
    #[error("could not resolve the secret for the task's file '{path}'")]
    Secret {
        path: String,
        #[source]
        source: SecretError,
    },
    #[error(
        "the secret at '{path}' exceeds the total limit of {TOTAL_BYTES_MAX} bytes for a container's \
         secret files; use fewer or smaller secrets"
    )]
    TooLarge { path: String },
    #[error("could not create '{path}' in the sandbox to give the task access to a secret")]
    Link {
        path: String,
        #[source]
        source: std::io::Error,
    },
}

/// Resolves the container's secret volumes and returns their contents. For each volume with a relative path, creates a
/// symbolic link in the sandbox to the secret's file. `visible_path` is the sandbox's path as the container sees it.
/// Blocks until the secrets are resolved or the launch is cancelled.
pub(super) fn set_up(
    spec: &ContainerSpec,
    request: &ContainerRequest,
    secrets: &Secrets,
    sandbox: &Sandbox,
    visible_path: &Path,
    owner: FileOwner,
    cancellation: &CancellationToken,
) -> Result<Vec<Vec<u8>>, SecretFileError> {
    let recipient = Recipient { framework: &spec.framework, role: &spec.role() };
    let mut contents = Vec::new();
    for volume in &request.volumes {
        let VolumeSource::Secret(secret) = &volume.source else { continue };
        let path = || volume.target.clone();
        let content = secrets.resolve(secret, recipient, cancellation);
        let content = content.map_err(|source| SecretFileError::Secret { path: path(), source })?;
        // A secret with an absolute target is mounted there, and needs no link.
        if !volume.target.starts_with('/') {
            let file = visible_path.join(SECRETS).join(contents.len().to_string());
            put_link(sandbox.directory.as_fd(), &volume.target, &file, owner)
                .map_err(|source| SecretFileError::Link { path: path(), source })?;
        }
        contents.push(content);
        if contents.iter().map(Vec::len).sum::<usize>() > TOTAL_BYTES_MAX {
            return Err(SecretFileError::TooLarge { path: path() });
        }
    }
    if !contents.is_empty() {
        let created = mkdirat(&sandbox.directory, SECRETS, Mode::S_IRWXU);
        let link_error =
            |errno: Errno| SecretFileError::Link { path: SECRETS.to_owned(), source: errno.into() };
        created.map_err(link_error)?;
    }
    Ok(contents)
}
