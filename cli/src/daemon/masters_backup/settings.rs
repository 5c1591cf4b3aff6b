//! The storage of the masters' state, in a file that only root can read.

use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use mezzo_access::{create_and_check, create_owner_writable};
use mezzo_apps_model::Seconds;
use mezzo_atomic_file::Draft;
use mezzo_backups::{Keep, Storage};
use mezzo_format::Format;
use serde::{Deserialize, Serialize};

use crate::daemon::certs::replaceable_message;
use crate::output::failure::{Failure, warn};

/// Name of the file in the machine's configuration directory. `mezzo-backup.service` names it too.
pub(crate) const SETTINGS_FILE: &str = "masters-backup.json";
const FORMAT: Format = Format::new(&[]);

/// Lacks `Debug`, because it has secrets.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    pub(super) storage: Storage,
    pub(super) secret_key: String,
    pub(super) password: String,
    pub(super) keep: Keep,
    pub(super) max_age_seconds: Seconds,
    /// The value of `--restic`. Without it, each release uses its own default.
    pub(super) restic: Option<String>,
}

impl Settings {
    /// Returns `None` if the machine has no storage.
    pub(super) fn read(config_dir: &Path) -> Result<Option<Settings>, Failure> {
        let path = config_dir.join(SETTINGS_FILE);
        match fs::read(&path).and_then(|json| Ok(FORMAT.read(&json)?)) {
            Ok(settings) => Ok(Some(settings)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_failure("read", &path, &error)),
        }
    }

    pub(super) fn write(&self, config_dir: &Path) -> Result<(), Failure> {
        create_directory(config_dir)?;

        let path = config_dir.join(SETTINGS_FILE);
        let replace = || {
            let mut draft = Draft::beside(&path)?;
            draft.write_all(&serde_json::to_vec_pretty(&FORMAT.numbered(self))?)?;
            draft.set_permissions(Permissions::from_mode(0o600))?;
            draft.commit(&path)
        };
        replace().map_err(|error| file_failure("write", &path, &error))
    }

    pub(super) fn remove(config_dir: &Path) -> Result<(), Failure> {
        let path = config_dir.join(SETTINGS_FILE);
        fs::remove_file(&path).map_err(|error| file_failure("delete", &path, &error))
    }
}

/// Creates a directory whose files root trusts, and warns if another user can replace them.
pub(super) fn create_directory(path: &Path) -> Result<(), Failure> {
    let shared = create_and_check(path, create_owner_writable).map_err(|error| {
        Failure::from_error(format!("could not use the directory {}", path.display()), &error)
            .hint("run this command as root")
    })?;
    if let Some(shared) = shared {
        warn(&replaceable_message(&shared));
    }
    Ok(())
}

pub(super) fn file_failure(verb: &str, path: &Path, error: &io::Error) -> Failure {
    let failure = Failure::from_error(format!("could not {verb} {}", path.display()), error);
    if error.kind() == io::ErrorKind::PermissionDenied {
        return failure.hint("run this command as root");
    }
    failure
}
