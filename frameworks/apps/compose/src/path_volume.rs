//! The volume of a path, and the choice of the local files that a release writes into it.
//!
//! The agent guarantees that a release overwrites only bytes that a release delivered. The rules
//! here avoid useless restarts, and tell the user which files are not sent.
//!
//! The volume is named by its path, and hides the image's files. To get a read-only copy instead,
//! the user adds `:ro` and renames the local directory.
//!
//! - Only `--send` writes local files to the volume of a path that was missing or empty.
//! - A missing path that looks like a file, such as `key.pem`, is refused.
//! - A file without `:ro` is a volume only if it is empty, or with `--send`.
//! - A path below the path of a volume is a part of that volume, also with `:ro`. If the volume is
//!   data, a new mount of a file that was never sent is refused.
//! - Empty subdirectories are not sent. If all local files disappear, the volume keeps its files.
//! - A kept volume that is mounted again gets local files only if it did before.
//! - Files that exceed a release are imported once, with their local owners and modes. That import
//!   replaces the whole volume and stops its users, so an existing volume needs `--force`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use mezzo_apps_model::{ConfigFile, Delivery};

use crate::Translation;
use crate::local::{self, LocalError, Tree};
use crate::node::YamlNode;
use crate::path_name::PathName;
use crate::project::ComposeProject;

/// Git cannot store an empty directory, so a directory for data often has such a file.
const PLACEHOLDERS: [&str; 3] = [".gitkeep", ".gitignore", ".keep"];

pub(crate) struct PathVolume {
    /// The place of the path itself within the volume: empty, unless the path is a file.
    pub entry: &'static str,
    pub delivery: Delivery,
}

/// A path of `--send` that does not fit into a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Import {
    pub volume: String,
    pub source: PathBuf,
    /// The place of `source` within the volume: empty, unless `source` is a file.
    pub entry: &'static str,
    /// True if the volume exists, so that the import takes the place of its data.
    pub replaces_data: bool,
}

/// The local side of a path that holds data.
pub(crate) struct LocalSource<'a> {
    pub project: &'a ComposeProject<'a>,
    pub path: &'a PathName,
    /// The mount that gets the messages.
    pub origin: &'a YamlNode<'a>,
    /// All paths that the services mount.
    pub mounted: &'a [&'a PathName],
    /// All top paths of data.
    pub tops: &'a BTreeSet<PathName>,
}

impl LocalSource<'_> {
    pub fn volume(&self, output: &mut Translation) -> PathVolume {
        let LocalSource { project, path, .. } = *self;
        let stored = project.deployed.delivery(path.as_str()).unwrap_or_default();
        if self.is_new() && !project.is_emptied(path) {
            self.refuse_missing_files();
        }

        let delivery = if project.is_sent(path) {
            self.send(&stored, output)
        } else if project.is_emptied(path) && self.exists() {
            without_files(&stored)
        } else if project.is_emptied(path) {
            self.refuse_files_of_empty_volume();
            self.nothing()
        } else if path.is_absolute() {
            self.report_missing_host_path();
            stored
        } else if self.is_new() {
            self.read_or_ask().map(|tree| self.deliver(&tree, output)).unwrap_or_default()
        } else {
            self.update(stored, output)
        };
        PathVolume { entry: self.entry(), delivery }
    }

    /// Docker would create a directory, on which the service then fails.
    pub fn refuse_missing_files(&self) {
        for path in self.own_mounts().filter(|path| path.looks_like_file()) {
            if path.is_absolute() {
                self.origin.error(format!(
                    "no agent allows {path}, which looks like a file; mount a local file that \
                     begins with ./, or a named volume"
                ));
            } else {
                self.project.refuse_missing_file(path, self.origin);
            }
        }
    }

    fn report_missing_host_path(&self) {
        let path = self.path;
        if self.is_new() && self.project.options.lacks_agents {
            self.origin.error(format!(
                "{path} may be a path of an agent that is down; bring the agent back, or pass \
                 `--empty {path}` for a new volume"
            ));
        } else {
            self.origin.warn(
                "is a volume of the project and not a path of an agent, because no agent allowed \
                 the path at its first use; use a named volume for new data",
            );
        }
    }

    fn refuse_files_of_empty_volume(&self) {
        for file in self.mounted_files() {
            self.origin.error(format!(
                "the empty volume would lack the mounted file {file}; move the file out of {}",
                self.path
            ));
        }
    }

    /// Refuses a new mount of a file that no release has sent. The agent would create a directory.
    fn refuse_unsent_files(&self, stored: &Delivery) {
        let path = self.path;
        let deployed = Vec::from_iter(self.project.deployed.mounts(path.as_str()));
        // Without a definition, the files of a kept volume are unknown.
        if deployed.is_empty() {
            return;
        }

        for file in self.mounted_files() {
            let subpath = file.below(path);
            let is_known = stored.files.iter().any(|sent| Some(sent.path.as_str()) == subpath)
                || deployed.iter().any(|mount| mount.subpath.as_deref() == subpath);
            if !is_known {
                self.origin.error(format!(
                    "{file} is not sent, because {path} is data; move the file out of {path}, or \
                     pass `--empty {path}` if the volume has that file"
                ));
            }
        }
    }

    /// Returns the delivery for a volume that an earlier release has defined.
    fn update(&self, stored: Delivery, output: &mut Translation) -> Delivery {
        let LocalSource { project, path, origin, .. } = *self;
        let remedy = format!("`--send {path}` sends the local files");

        if !project.deployed.receives_files(path.as_str()) {
            // After a failed import, the volume must not start empty without the user's consent.
            let tree = if self.exists() { self.read().ok() } else { self.read_or_ask() };
            let has_files =
                |tree: Tree| tree.files.iter().any(|(_, file)| !file.content.is_empty());
            if tree.is_none_or(has_files) {
                origin.warn(format!("{path} keeps the data of its volume; {remedy}"));
            }
            self.refuse_unsent_files(&stored);
            return stored;
        }

        if project.deployed.has_changed_files(path.as_str()) {
            // Even files that equal the stored files may never have arrived.
            origin.warn(format!(
                "{path} is data, because a task has changed its files, so the local changes are \
                 not sent; {remedy}"
            ));
            self.refuse_unsent_files(&stored);
            return stored;
        }

        match self.read_or_ask() {
            Some(tree) if tree.files.is_empty() => {
                origin.warn(format!("{path} is missing or empty, so its volume keeps its files"));
                stored
            }
            Some(tree) => {
                let Delivery { files, .. } = self.deliver(&tree, output);
                if files != stored.files {
                    output.updated_volumes.insert(path.to_string());
                }
                Delivery { files, ..stored }
            }
            None => stored,
        }
    }

    fn send(&self, stored: &Delivery, output: &mut Translation) -> Delivery {
        match self.read() {
            Ok(tree) if tree.files.is_empty() => {
                self.origin.error(format!("{} has no files for --send", self.path));
            }
            Ok(tree) => {
                if self.exists() {
                    output.updated_volumes.insert(self.path.to_string());
                }

                // The clock of the last sender may have been ahead.
                let next = stored.sent_at.unwrap_or_default().plus(Duration::from_millis(1));
                let sent_at = Some(next.max(self.project.options.now));
                return Delivery { sent_at, ..self.deliver(&tree, output) };
            }
            Err(error @ (LocalError::Read(..) | LocalError::ChangedType(_))) => {
                self.origin.error(error);
            }
            Err(_) => {
                output.uploads.insert(self.local_path());
                output.imports.push(Import {
                    volume: self.path.to_string(),
                    source: self.local_path(),
                    entry: self.entry(),
                    replaces_data: self.exists(),
                });
            }
        }
        without_files(stored)
    }

    fn deliver(&self, tree: &Tree, output: &mut Translation) -> Delivery {
        for directory in tree.directories.iter().map(|rest| self.path.join(rest)) {
            if directory != *self.path && !self.mounted.contains(&&directory) {
                self.origin
                    .warn(format!("{directory} is empty, so it is not sent; put a file into it"));
            }
        }

        let LocalSource { project, path, origin, .. } = *self;
        let files = writable_files(tree);
        for id in project.deployed.other_senders(path.as_str(), &files) {
            if project.services.keys().all(|name| project.id_of(name).as_ref() != Some(id)) {
                origin.warn(format!(
                    "{id} is not in this release, so its next start restores the old files of \
                     {path}; pass its --profile, or remove that service"
                ));
            }
        }

        project.record_uploads(tree, origin, output);
        Delivery { files, sent_at: None }
    }

    /// Returns the delivery of a volume that starts empty.
    fn nothing(&self) -> Delivery {
        let file = writable(&ConfigFile::new(Delivery::FILE_NAME.to_owned(), Vec::new()));
        Delivery { files: Vec::from_iter(self.is_file().then_some(file)), sent_at: None }
    }

    /// A directory that no release can hold may be the database of a laptop, so the user decides.
    fn read_or_ask(&self) -> Option<Tree> {
        let path = self.path;
        let result = if self.exists() { "keep the volume as it is" } else { "start without them" };
        match self.read() {
            Ok(tree) => Some(tree),
            Err(error @ LocalError::ChangedType(_)) => self.origin.fail(error),
            Err(error) => self.origin.fail(format!(
                "{error}; pass `--send {path}` to upload the files, or `--empty {path}` to {result}"
            )),
        }
    }

    fn read(&self) -> Result<Tree, LocalError> {
        let source = self.local_path();
        if source.exists() && source.is_file() != self.is_file() {
            return Err(LocalError::ChangedType(source));
        }

        let has_own_volume = |rest: &str| !self.owns(&self.path.join(rest));
        let mut tree = Tree::read(&source, self.entry(), has_own_volume)?;

        // A placeholder in any other directory stays, because it creates that directory.
        tree.files.retain(|(_, file)| {
            let Some((directory, name)) = file.path.rsplit_once('/') else { return true };
            !(PLACEHOLDERS.contains(&name) && self.mounted.contains(&&self.path.join(directory)))
        });
        Ok(tree)
    }

    fn own_mounts(&self) -> impl Iterator<Item = &PathName> {
        self.mounted.iter().copied().filter(|path| self.owns(path))
    }

    /// Returns the local files below the path that services mount.
    fn mounted_files(&self) -> impl Iterator<Item = &PathName> {
        let below = self.own_mounts().filter(|path| *path != self.path);
        below.filter(|path| self.project.local_path(path.as_str()).is_file())
    }

    fn owns(&self, path: &PathName) -> bool {
        self.tops.iter().rfind(|top| top.contains(path)) == Some(self.path)
    }

    fn exists(&self) -> bool {
        self.project.deployed.has_volume(self.path.as_str())
    }

    fn is_new(&self) -> bool {
        !self.exists() && self.project.deployed.mounts(self.path.as_str()).next().is_none()
    }

    fn is_file(&self) -> bool {
        if let Some(mount) = self.project.deployed.mounts(self.path.as_str()).next() {
            return mount.subpath.as_deref() == Some(Delivery::FILE_NAME);
        }
        let metadata = self.local_path().metadata();
        !self.path.is_absolute()
            && metadata.map_or(self.path.looks_like_file(), |metadata| metadata.is_file())
    }

    fn entry(&self) -> &'static str {
        if self.is_file() { Delivery::FILE_NAME } else { "" }
    }

    fn local_path(&self) -> PathBuf {
        self.project.local_path(self.path.as_str())
    }
}

/// Keeps the time of the last `--send`, so that a rollback to that release forces nothing again.
fn without_files(stored: &Delivery) -> Delivery {
    Delivery { files: Vec::new(), sent_at: stored.sent_at }
}

fn writable_files(tree: &Tree) -> Vec<ConfigFile> {
    let mut files = Vec::new();
    for (source, file) in &tree.files {
        let mut file = writable(file);
        // Programs such as Traefik refuse to store their keys in a file that other users can read.
        if file.content.is_empty() && local::is_private(source) {
            file.mode = "0600".parse().ok();
        }
        files.push(file);
    }
    files
}

/// Turns a read-only copy into a file of a volume. Only an executable copy has a mode.
fn writable(file: &ConfigFile) -> ConfigFile {
    let mode = if file.mode.is_some() { "0755" } else { "0644" };
    let path = file.path.trim_start_matches('/').to_owned();
    ConfigFile { path, mode: mode.parse().ok(), ..file.clone() }
}
