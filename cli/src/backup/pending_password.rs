//! A generated password of backups that the user has not seen yet.
//!
//! `storage set` prints a password only after the storage has accepted it. By then the password
//! encrypts a repository, and a role's storage takes effect even if the command has died. The
//! password therefore waits in a file, from which the next attempt takes it.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use uuid::Uuid;

use crate::output::failure::{Failure, warn};

pub(crate) struct PendingPassword {
    path: PathBuf,
}

impl PendingPassword {
    pub(crate) fn at(path: PathBuf) -> Self {
        PendingPassword { path }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the password that an earlier attempt has left.
    pub(crate) fn read(&self) -> Result<Option<String>, Failure> {
        match fs::read_to_string(&self.path) {
            Ok(text) => Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty())),
            Err(_) if !self.path.exists() => Ok(None),
            Err(error) => Err(self.failure("read", &error)),
        }
    }

    /// Returns the password of an earlier attempt, or else stores a password with 122 random bits.
    pub(crate) fn read_or_generate(&self) -> Result<String, Failure> {
        if let Some(password) = self.read()? {
            return Ok(password);
        }

        let password = Uuid::new_v4().simple().to_string();
        self.write(&password).map_err(|error| self.failure("write", &error))?;
        Ok(password)
    }

    /// Deletes the file. Call this only after the password has been printed.
    pub(crate) fn remove(&self) {
        if let Err(error) = fs::remove_file(&self.path) {
            warn(&self.failure("delete", &error).without_hint());
        }
    }

    fn write(&self, password: &str) -> io::Result<()> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(self.path.parent().unwrap_or(&self.path))?;

        let mut draft = Draft::beside(&self.path)?;
        writeln!(draft, "{password}")?;
        draft.commit(&self.path)
    }

    fn failure(&self, verb: &str, error: &io::Error) -> Failure {
        let message = format!("could not {verb} the new password in {}", self.path.display());
        Failure::from_error(message, error).hint("--password-file gives a password of your choice")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_share_a_password_until_it_is_printed() {
        let directory = tempfile::tempdir().unwrap();
        let attempt = || PendingPassword::at(directory.path().join("new/password"));
        assert_eq!(attempt().read().unwrap(), None);

        let first = attempt().read_or_generate().unwrap();
        assert_eq!(attempt().read_or_generate().unwrap(), first);

        attempt().remove();
        assert_ne!(attempt().read_or_generate().unwrap(), first);
    }
}
