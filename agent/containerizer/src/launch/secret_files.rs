//! Secret volumes: files that exist only in the container's memory, with symbolic links to them at
//! the requested paths.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use mezzo_agent_container::{ContainerSpec, MAPPED_IDS, SecretOwner, host_id};
use mezzo_agent_launcher::{IMAGE_FILE_MODE, PRIVATE_FILE_MODE, SECRETS};
use mezzo_types::{ContainerRequest, FileRequest, TemplateError, VolumeSource, render_template};
use nix::sys::stat::{Mode, mkdirat};
use tokio_util::sync::CancellationToken;

use crate::sandbox::{FileOwner, Sandbox};
use crate::secrets::{MAX_BYTES, Recipient, SecretError, Secrets};
use crate::volumes::put_link;

/// Maximum total size of a container's secret files and rendered templates. Beyond it, the task
/// fails.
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
    #[error("the owner of the file '{path}' is too large; ids must be below {MAPPED_IDS}")]
    UnmappedOwner { path: String },
    #[error("the template of the file '{path}' is not UTF-8 text")]
    BinaryTemplate { path: String },
    #[error("could not render the template of the file '{path}'")]
    Template {
        path: String,
        #[source]
        source: TemplateError,
    },
    #[error("could not create '{path}' in the sandbox to give the task access to a secret")]
    Link {
        path: String,
        #[source]
        source: std::io::Error,
    },
}

/// Returns the content of each secret volume, with `variables` inserted into templates. Blocks
/// until the secrets are resolved or the launch is cancelled.
pub(super) fn contents(
    spec: &ContainerSpec,
    request: &ContainerRequest,
    secrets: &Secrets,
    variables: &[(OsString, OsString)],
    cancellation: &CancellationToken,
) -> Result<Vec<Vec<u8>>, SecretFileError> {
    let recipient = Recipient { framework: &spec.framework, role: &spec.role() };
    let mut contents = Vec::new();
    let mut total_bytes = 0;
    for (path, file) in files(request) {
        let mut content = secrets
            .resolve(&file.secret, recipient, cancellation)
            .map_err(|source| SecretFileError::Secret { path: path.to_owned(), source })?;
        if file.is_template {
            content = render(path, &content, variables)?;
        }

        total_bytes += content.len();
        if total_bytes > TOTAL_BYTES_MAX {
            return Err(SecretFileError::TooLarge { path: path.to_owned() });
        }
        contents.push(content);
    }
    Ok(contents)
}

/// Returns the mode of each secret volume.
pub(super) fn modes(request: &ContainerRequest) -> Vec<u32> {
    let default = if request.image.is_some() { IMAGE_FILE_MODE } else { PRIVATE_FILE_MODE };
    files(request).map(|(_, file)| file.mode.unwrap_or(default)).collect()
}

/// Returns the owners of the secret volumes that name an owner, by the volumes' positions.
pub(super) fn owners(
    request: &ContainerRequest,
) -> Result<BTreeMap<u32, SecretOwner>, SecretFileError> {
    let mut owners = BTreeMap::new();
    for (number, (path, file)) in (0..).zip(files(request)) {
        let Some((uid, gid)) = file.owner else { continue };
        let on_host = |id| {
            let id = if request.has_user_namespace() { host_id(id) } else { Some(id) };
            id.ok_or_else(|| SecretFileError::UnmappedOwner { path: path.to_owned() })
        };
        owners.insert(number, SecretOwner { uid: on_host(uid)?, gid: on_host(gid)? });
    }
    Ok(owners)
}

/// Creates the mount point of the files, and a symbolic link for each relative path. A file with an
/// absolute path is mounted there instead. `visible_path` is the sandbox's path as the container
/// sees it.
pub(super) fn link(
    request: &ContainerRequest,
    sandbox: &Sandbox,
    visible_path: &Path,
    owner: FileOwner,
) -> Result<(), SecretFileError> {
    if files(request).next().is_none() {
        return Ok(());
    }

    for (number, (path, _)) in files(request).enumerate() {
        if !path.starts_with('/') {
            let file = visible_path.join(SECRETS).join(number.to_string());
            put_link(sandbox.directory.as_fd(), path, &file, owner)
                .map_err(|source| SecretFileError::Link { path: path.to_owned(), source })?;
        }
    }

    mkdirat(&sandbox.directory, SECRETS, Mode::S_IRWXU)
        .map_err(|errno| SecretFileError::Link { path: SECRETS.to_owned(), source: errno.into() })
}

/// Returns the secret volumes with their paths. The position of a volume is the name of its file in
/// [`SECRETS`].
fn files(request: &ContainerRequest) -> impl Iterator<Item = (&str, &FileRequest)> {
    request.volumes.iter().filter_map(|volume| match &volume.source {
        VolumeSource::Secret(file) => Some((volume.target.as_str(), file)),
        _ => None,
    })
}

fn render(
    path: &str,
    template: &[u8],
    variables: &[(OsString, OsString)],
) -> Result<Vec<u8>, SecretFileError> {
    let Ok(template) = str::from_utf8(template) else {
        return Err(SecretFileError::BinaryTemplate { path: path.to_owned() });
    };
    let values: BTreeMap<&OsStr, &[u8]> =
        variables.iter().map(|(name, value)| (name.as_os_str(), value.as_bytes())).collect();
    render_template(template, |name| values.get(OsStr::new(name)).copied(), MAX_BYTES as usize)
        .map_err(|source| SecretFileError::Template { path: path.to_owned(), source })
}
