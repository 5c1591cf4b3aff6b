//! The file that holds all contexts of a user, in YAML.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{Context, ContextName};
use crate::output::failure::Failure;

/// Environment variable with the path of the file. An empty value turns contexts off.
const VARIABLE: &str = "MEZZO_CONTEXTS_FILE";

/// The contents of the file.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The context of commands without `--context`.
    pub(crate) current: Option<ContextName>,
    pub(crate) contexts: BTreeMap<ContextName, Context>,
}

impl Contexts {
    /// Reads the user's contexts. Returns no contexts if they are turned off.
    pub(super) fn read() -> Result<Contexts, Failure> {
        ContextsFile::locate().map_or_else(|_| Ok(Contexts::default()), |file| file.read())
    }

    pub(super) fn get(&self, name: &ContextName) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            Failure::new(format!("unknown context '{name}'"))
                .hint("`mezzo context ls` lists the contexts")
        })
    }
}

/// The location of the file, which need not exist.
#[derive(Debug)]
pub(crate) struct ContextsFile {
    path: PathBuf,
}

impl ContextsFile {
    /// Fails if contexts are turned off, or the user has no home directory.
    pub(crate) fn locate() -> Result<ContextsFile, Failure> {
        let default = || Some(config_directory()?.join("mezzo").join("contexts.yaml"));
        let path = env::var_os(VARIABLE).map(PathBuf::from).or_else(default);
        // `absolute` refuses an empty path.
        let path = path.and_then(|path| std::path::absolute(path).ok()).ok_or_else(|| {
            Failure::new("there is no place to store contexts")
                .hint(format!("set {VARIABLE} to the path of a file"))
        })?;
        Ok(ContextsFile { path })
    }

    /// Returns the directory for the key and the certificates that `mezzo login` obtains for a
    /// context. `mezzo context rm` deletes the directory.
    pub(crate) fn identity_directory(&self, name: &ContextName) -> PathBuf {
        self.path.with_extension("identities").join(name.to_string())
    }

    /// Returns the file in which a new password for the backups of `role` waits until it is
    /// printed. `masters` tells the clusters apart.
    pub(crate) fn backup_password_path(&self, masters: &str, role: &str) -> PathBuf {
        let digest = Sha256::digest(format!("{masters} {role}"));
        let id = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        self.directory().join(format!("backup-password-{id:08x}"))
    }

    /// Returns the path of the file with the latest leaders, or `None` for a user without contexts.
    pub(super) fn leaders_path(&self) -> Option<PathBuf> {
        self.path.is_file().then(|| self.path.with_extension("leaders"))
    }

    pub(crate) fn read(&self) -> Result<Contexts, Failure> {
        let message = format!("could not read the contexts in {}", self.path.display());
        match fs::read(&self.path) {
            Ok(text) => serde_norway::from_slice(&text).map_err(|error| {
                Failure::from_error(message, &error).hint("correct or remove the file")
            }),
            // The directory may be inaccessible because `HOME` belongs to another user, as after
            // `su -m`.
            Err(_) if !self.path.exists() => Ok(Contexts::default()),
            Err(error) => Err(Failure::from_error(message, &error)),
        }
    }

    /// Adds or replaces a context, and makes it the current context. Its paths must be absolute.
    pub(crate) fn save(&self, name: &ContextName, context: Context) -> Result<(), Failure> {
        self.update(|stored| {
            stored.contexts.insert(name.clone(), context);
            stored.current = Some(name.clone());
            Ok(())
        })
    }

    /// Changes the file atomically. Concurrent changes wait for each other.
    pub(crate) fn update<T>(
        &self,
        change: impl FnOnce(&mut Contexts) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let unwritable = |error: io::Error| {
            Failure::from_error(format!("could not write {}", self.path.display()), &error)
        };
        let _lock = self.lock().map_err(unwritable)?;
        let mut contexts = self.read()?;
        let result = change(&mut contexts)?;
        self.write(&contexts).map_err(unwritable)?;
        Ok(result)
    }

    /// Locks a separate file, because each change replaces the file of contexts.
    fn lock(&self) -> io::Result<File> {
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(self.directory())?;
        let file = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(self.path.with_added_extension("lock"))?;
        file.lock().map(|()| file)
    }

    fn write(&self, contexts: &Contexts) -> io::Result<()> {
        // The rename would replace a device such as /dev/null.
        if self.path.exists() && !self.path.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let text = serde_norway::to_string(contexts).map_err(io::Error::other)?;
        let mut draft = Draft::beside(&self.path)?;
        draft.write_all(text.as_bytes())?;
        draft.commit(&self.path)
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }
}

fn config_directory() -> Option<PathBuf> {
    let variable = if cfg!(windows) { "APPDATA" } else { "XDG_CONFIG_HOME" };
    let configured = env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    configured.or_else(|| Some(env::home_dir()?.join(".config")))
}
