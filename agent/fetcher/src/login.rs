//! Finds a registry login among a task's URIs. The image is pulled before the sandbox exists, so
//! this works in memory.

use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;

use mezzo_agent_container::Tenant;
use mezzo_agent_sys::FileAccess;
use mezzo_proto::v1::command_info::Uri;
use nix::sys::memfd::{MFdFlags, memfd_create};
use tokio_util::sync::CancellationToken;

use crate::archive::{self, Kind};
use crate::download::{Destination, download};
use crate::source::{self, Source};
use crate::{Context, FetchError, FetchFault, Fetcher, Limits, archive_kind, output_path};

/// Path in the sandbox at which Mesos' Docker containerizer looks for logins.
const DOCKER_CONFIG: &str = ".docker/config.json";
/// Maximum size of an archive with a login, both packed and unpacked. `docker login` writes a few
/// kilobytes. The login of a larger archive is not used.
const LOGIN_BYTES_MAX: u64 = 1 << 20;

impl Fetcher {
    /// Returns the content that [`fetch`](Self::fetch) would write to `.docker/config.json`, if
    /// that is a regular file.
    ///
    /// # Errors
    /// Fails if no URI has the file, and an archive that may have it is unreadable or too large.
    pub fn docker_config(
        &self,
        uris: &[Uri],
        user: Option<FileAccess<'_>>,
        tenant: &Tenant,
        cancel: &CancellationToken,
    ) -> Result<Option<Vec<u8>>, FetchError> {
        let limits = Limits {
            fetched_bytes: LOGIN_BYTES_MAX,
            unpacked_bytes: LOGIN_BYTES_MAX,
            ..self.limits
        };
        let context = Context { limits, ..self.context(tenant, cancel) };

        let mut failure = None;
        // In a sandbox, later URIs overwrite the files of earlier URIs.
        for uri in uris.iter().rev() {
            match read_config(uri, user, &context) {
                Ok(Some(config)) => return Ok(Some(config)),
                Ok(None) => {}
                // A large archive rarely has the login, so another failure is the better
                // explanation.
                Err(FetchFault::TooLarge { .. }) if failure.is_some() => {}
                Err(fault) => {
                    failure = Some(FetchError { uri: source::redacted(&uri.value), fault });
                }
            }
        }

        match failure {
            Some(error) => Err(error),
            None => Ok(None),
        }
    }
}

fn read_config(
    uri: &Uri,
    user: Option<FileAccess<'_>>,
    context: &Context<'_>,
) -> Result<Option<Vec<u8>>, FetchFault> {
    let wanted = Path::new(DOCKER_CONFIG);
    let source = Source::parse(&uri.value)?;
    let path = output_path(uri, &source)?;
    let kind = archive_kind(uri, &path);
    if path != wanted && !matches!(kind, Some(Kind::Tar | Kind::Zip)) {
        return Ok(None);
    }

    let mut file = memfd_create(c"login", MFdFlags::MFD_CLOEXEC)
        .map(File::from)
        .map_err(|errno| FetchFault::ReadSource(errno.into()))?;
    download(&source, Destination::Sandbox { file: &file, path: &path }, user, context)?;
    file.rewind().map_err(FetchFault::ReadSource)?;

    if let Some(kind) = kind {
        return archive::read_file(kind, file, wanted, context);
    }
    let mut config = Vec::new();
    file.read_to_end(&mut config).map_err(FetchFault::ReadSource)?;
    Ok(Some(config))
}
