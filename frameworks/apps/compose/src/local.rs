//! Reads files and small directories of the user's machine.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use mezzo_apps_model::{ConfigFile, FILES_BYTES_MAX, FILES_MAX};

use crate::variables::Variables;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LocalError {
    #[error("could not read {0}: {1}")]
    Read(PathBuf, io::Error),
    #[error("{0} is not a regular file")]
    NotAFile(PathBuf),
    #[error("{0} is not text in UTF-8")]
    NotText(PathBuf),
    #[error("{path} is larger than {} KiB", bytes_max >> 10)]
    TooLarge { path: PathBuf, bytes_max: usize },
    #[error("{0} has more than {FILES_MAX} entries")]
    TooManyEntries(PathBuf),
    #[error("the link {0} leads out of the mounted directory")]
    ForeignLink(PathBuf),
    #[error("{0} has changed between file and directory since it got its volume; use another path")]
    ChangedType(PathBuf),
}

/// The copy of a local file or directory.
#[derive(Default)]
pub(crate) struct Tree {
    /// The files with their local paths.
    pub files: Vec<(PathBuf, ConfigFile)>,
    /// The targets of the directories that their files do not imply: the top directory, and empty
    /// directories.
    pub directories: Vec<String>,
}

impl Tree {
    /// Reads the file or directory `source`, which the container gets at `target`. Skips the
    /// targets that other mounts cover. A missing path is an empty directory.
    pub fn read(
        source: &Path,
        target: &str,
        is_covered: impl Fn(&str) -> bool,
    ) -> Result<Tree, LocalError> {
        let root = match source.canonicalize() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Tree { files: Vec::new(), directories: vec![target.to_owned()] });
            }
            root => root.map_err(unreadable(source))?,
        };

        let mut tree = Tree::default();
        let mut pending = vec![(source.to_owned(), target.to_owned())];
        let mut count = 0;
        while let Some((path, target)) = pending.pop() {
            if is_covered(&target) {
                continue;
            }

            // A link in a cloned repository must not upload the user's private files.
            if !path.canonicalize().map_err(unreadable(&path))?.starts_with(&root) {
                return Err(LocalError::ForeignLink(path));
            }

            if !path.is_dir() {
                let file = config_file(&path, target)?;
                tree.files.push((path, file));
                continue;
            }

            let names = list(&path)?;
            count += names.len();
            if count > FILES_MAX {
                return Err(LocalError::TooManyEntries(source.to_owned()));
            }

            pending.extend(
                names.iter().rev().map(|name| (path.join(name), format!("{target}/{name}"))),
            );
            if names.is_empty() || path == source {
                tree.directories.push(target);
            }
        }

        if tree.files.iter().map(|(_, file)| file.content.len()).sum::<usize>() > FILES_BYTES_MAX {
            return Err(LocalError::TooLarge {
                path: source.to_owned(),
                bytes_max: FILES_BYTES_MAX,
            });
        }
        Ok(tree)
    }
}

/// Returns the sorted names in a directory, and stops after the first name beyond the limit.
fn list(directory: &Path) -> Result<Vec<String>, LocalError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable(directory))?.take(FILES_MAX + 1) {
        let entry = entry.map_err(unreadable(directory))?;
        names.push(entry.file_name().into_string().map_err(|_| LocalError::NotText(entry.path()))?);
    }
    names.sort();
    Ok(names)
}

/// Keeps only the executable bit, because the other bits depend on the umask with which the project
/// was cloned.
pub(crate) fn config_file(path: &Path, target: String) -> Result<ConfigFile, LocalError> {
    let mut file = ConfigFile::new(target, read(path)?);
    let is_executable = match mode(&path.metadata().map_err(unreadable(path))?) {
        Some(mode) => mode & 0o100 != 0,
        None => file.content.starts_with("#!"),
    };
    if is_executable {
        file.mode = "0555".parse().ok();
    }
    Ok(file)
}

/// Returns whether only the file's owner has permissions. Other systems than Unix have no modes.
pub(crate) fn is_private(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| mode(&metadata).is_some_and(|mode| mode & 0o077 == 0))
}

#[cfg(unix)]
#[expect(clippy::unnecessary_wraps, reason = "other systems have no modes")]
fn mode(metadata: &Metadata) -> Option<u32> {
    Some(std::os::unix::fs::MetadataExt::mode(metadata))
}

#[cfg(not(unix))]
fn mode(_: &Metadata) -> Option<u32> {
    None
}

/// Resolves a path that is absolute, begins with `~`, or is relative to `directory`.
pub(crate) fn resolve(text: &str, directory: &Path, variables: &Variables) -> PathBuf {
    let home = variables.get("HOME").or(variables.get("USERPROFILE"));
    let path = match (Path::new(text).strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => Path::new(home).join(rest),
        _ => directory.join(text),
    };
    path.components().collect()
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, LocalError> {
    // Opening a named pipe would block.
    if !path.metadata().map_err(unreadable(path))?.is_file() {
        return Err(LocalError::NotAFile(path.to_owned()));
    }

    let mut content = Vec::new();
    let file = File::open(path).map_err(unreadable(path))?;
    file.take(ConfigFile::BYTES_MAX as u64 + 1)
        .read_to_end(&mut content)
        .map_err(unreadable(path))?;

    if content.len() > ConfigFile::BYTES_MAX {
        return Err(LocalError::TooLarge {
            path: path.to_owned(),
            bytes_max: ConfigFile::BYTES_MAX,
        });
    }
    Ok(content)
}

pub(crate) fn read_text(path: &Path) -> Result<String, LocalError> {
    String::from_utf8(read(path)?).map_err(|_| LocalError::NotText(path.to_owned()))
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> LocalError {
    move |error| LocalError::Read(path.to_owned(), error)
}
