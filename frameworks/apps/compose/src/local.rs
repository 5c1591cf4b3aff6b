//! Reads files and directories of the user's machine.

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
    #[error("{path} has more than {entries_max} entries")]
    TooManyEntries { path: PathBuf, entries_max: usize },
    #[error("{0} begins with .wh., which marks a deleted file in an image; rename it")]
    Whiteout(PathBuf),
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

/// A file or directory in a copied path.
pub(crate) struct CopiedEntry {
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    /// Number of entries of a directory; `None` for a file.
    pub children: Option<usize>,
}

impl LocalError {
    /// Returns whether the files are valid, but do not fit into a definition.
    pub fn is_about_size(&self) -> bool {
        matches!(self, LocalError::TooLarge { .. } | LocalError::TooManyEntries { .. })
    }
}

impl Tree {
    /// Reads the file or directory `source`, which the container gets at `target`. Skips the
    /// targets that other mounts cover. A missing path is an empty directory.
    pub fn read(
        source: &Path,
        target: &str,
        is_covered: impl Fn(&str) -> bool,
    ) -> Result<Tree, LocalError> {
        let mut tree = Tree::default();
        for entry in walk(source, target, is_covered, FILES_MAX)? {
            if entry.children.is_none() {
                let file = config_file(&entry.source, entry.target)?;
                tree.files.push((entry.source, file));
            } else if entry.children == Some(0) || entry.source == source {
                tree.directories.push(entry.target);
            }
        }

        if tree.bytes() > FILES_BYTES_MAX {
            return Err(LocalError::TooLarge {
                path: source.to_owned(),
                bytes_max: FILES_BYTES_MAX,
            });
        }
        Ok(tree)
    }

    /// Returns the size of the files in a definition.
    pub fn bytes(&self) -> usize {
        self.files.iter().map(|(_, file)| file.content.len()).sum()
    }
}

/// Lists `source` and at most `entries_max` entries below it, each directory before its entries.
/// The other arguments are those of [`Tree::read`].
pub(crate) fn walk(
    source: &Path,
    target: &str,
    is_covered: impl Fn(&str) -> bool,
    entries_max: usize,
) -> Result<Vec<CopiedEntry>, LocalError> {
    let root = match source.canonicalize() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let source = source.to_owned();
            return Ok(vec![CopiedEntry { source, target: target.to_owned(), children: Some(0) }]);
        }
        root => root.map_err(unreadable(source))?,
    };

    let mut entries = Vec::new();
    let mut pending = vec![(source.to_owned(), target.to_owned())];
    let mut count = 0;
    while let Some((path, target)) = pending.pop() {
        if is_covered(&target) {
            continue;
        }

        // A link in a cloned repository must not upload the user's private files.
        if path.is_symlink() && !path.canonicalize().map_err(unreadable(&path))?.starts_with(&root)
        {
            return Err(LocalError::ForeignLink(path));
        }

        if !path.is_dir() {
            entries.push(CopiedEntry { source: path, target, children: None });
            continue;
        }

        let names = list(&path, entries_max)?;
        count += names.len();
        if count > entries_max {
            return Err(LocalError::TooManyEntries { path: source.to_owned(), entries_max });
        }

        pending
            .extend(names.iter().rev().map(|name| (path.join(name), format!("{target}/{name}"))));
        entries.push(CopiedEntry { source: path, target, children: Some(names.len()) });
    }
    Ok(entries)
}

/// Returns the sorted names in a directory, and stops after the first name beyond `names_max`.
fn list(directory: &Path, names_max: usize) -> Result<Vec<String>, LocalError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable(directory))?.take(names_max + 1) {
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
    if is_executable(path)? {
        file.mode = "0555".parse().ok();
    }
    Ok(file)
}

/// Fails unless `path` is a regular file. On a system without modes, scripts are executable.
pub(crate) fn is_executable(path: &Path) -> Result<bool, LocalError> {
    if let Some(mode) = mode(&regular_file(path)?) {
        return Ok(mode & 0o100 != 0);
    }

    let mut start = Vec::new();
    let file = File::open(path).map_err(unreadable(path))?;
    file.take(2).read_to_end(&mut start).map_err(unreadable(path))?;
    Ok(start == b"#!")
}

/// Refuses other kinds of files, because opening a named pipe would block.
fn regular_file(path: &Path) -> Result<Metadata, LocalError> {
    let metadata = path.metadata().map_err(unreadable(path))?;
    if metadata.is_file() { Ok(metadata) } else { Err(LocalError::NotAFile(path.to_owned())) }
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
    regular_file(path)?;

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
