//! The read-only copies of local files and directories. A copy is part of the definition if it
//! fits. Otherwise it becomes an image with the same files and modes, which the service mounts.
//!
//! The largest copies become images, named `PROJECT-files-NAME`, until the rest fits. They are kept
//! and counted like other built images. Files have the mode 0444 or 0555, and directories 0755. A
//! link becomes a copy of its target, which must be within the directory. `.dockerignore` does not
//! apply.
//!
//! The files of an image belong to root, so a large config cannot have `uid`, `gid`, or a `mode`
//! that hides it. A large file in `volumes` needs `:ro`, because it may be a database. A writable
//! directory never becomes an image.

use std::path::{Path, PathBuf};

use mezzo_apps_model::{ContainerVolume, FILES_BYTES_MAX, FILES_MAX, Parameter, ProjectMount};

use super::Service;
use crate::local::{self, CopiedEntry, LocalError, Tree};
use crate::node::YamlNode;
use crate::planned_image::{ImageEntry, ImageSource, ImageUse, image_name};

/// Maximum number of entries of an image. The client keeps their paths in memory.
const IMAGE_ENTRIES_MAX: usize = 100_000;
/// The name of a single file in its image.
const FILE_NAME: &str = "file";
const DIRECTORY_MODE: u32 = 0o755;
const FILE_MODE: u32 = 0o444;
const EXECUTABLE_MODE: u32 = 0o555;

/// A local path that a service gets read-only.
pub(super) struct LocalCopy {
    pub source: PathBuf,
    /// The path in the container.
    pub target: String,
    /// The paths below `target` at which the service has other mounts.
    pub covered: Vec<String>,
    /// The permission bits of a single file, if the user has chosen them.
    pub mode: Option<u32>,
    /// The path of the key that gets the messages.
    pub origin: String,
}

impl LocalCopy {
    pub fn read(&self) -> Result<Tree, LocalError> {
        Tree::read(&self.source, &self.target, |target| self.is_covered(target))
    }

    /// Adds the files to the definition. [`fit`] may still move them into an image.
    pub fn embed(self, service: &mut Service<'_>, tree: Tree) {
        let origin = self.origin(service.node);
        // Like a bind mount, a directory hides the image's files.
        for Parameter { key, value } in tree.directories.iter().map(|path| empty_directory(path)) {
            service.parameter(&key, value, &origin);
        }
        for (_, file) in &tree.files {
            service.add_file(file.clone());
        }
        service.copies.push((self, tree));
    }

    /// Plans an image with the files, and mounts it.
    pub fn mount_as_image(&self, service: &mut Service<'_>) {
        let project = service.project;
        let origin = self.origin(service.node);
        let entries = match self.image_entries() {
            Ok(entries) => entries,
            Err(error) => return report(&origin, &error),
        };

        for source in entries.iter().filter_map(|entry| entry.source.as_deref()) {
            project.warn_if_confidential(source, &possible_key(source), &origin);
        }

        // The translation inserts the name of the image, which other services may share.
        let file = self.source.is_file().then_some(FILE_NAME);
        service.add_volume(ContainerVolume::image(&self.target, "", file));

        let last_name = self.source.file_name().unwrap_or_default().to_string_lossy();
        let name = image_name(&project.name, &format!("files-{last_name}"));
        let source = ImageSource::Configuration { name, path: self.source.clone(), entries };
        let volume = Some(self.target.clone());
        service
            .output
            .add_image(source, ImageUse { service: service.definition.id.clone(), volume });
    }

    fn image_entries(&self) -> Result<Vec<ImageEntry>, LocalError> {
        let is_covered = |target: &str| self.is_covered(target);
        let found = local::walk(&self.source, &self.target, is_covered, IMAGE_ENTRIES_MAX)?;

        let mut entries = Vec::new();
        for CopiedEntry { source, target, children } in found {
            let path = match target.strip_prefix(&format!("{}/", self.target)) {
                Some(rest) => rest.to_owned(),
                None if children.is_none() => FILE_NAME.to_owned(),
                None => continue,
            };
            if path.split('/').any(|name| name.starts_with(".wh.")) {
                return Err(LocalError::Whiteout(source));
            }

            if children.is_some() {
                entries.push(ImageEntry { path, source: None, mode: DIRECTORY_MODE });
            } else {
                let mode = if local::is_executable(&source)? { EXECUTABLE_MODE } else { FILE_MODE };
                entries.push(ImageEntry {
                    path,
                    source: Some(source),
                    mode: self.mode.unwrap_or(mode),
                });
            }
        }
        Ok(entries)
    }

    fn is_covered(&self, target: &str) -> bool {
        self.covered.iter().any(|other| Path::new(target).starts_with(other))
    }

    fn origin<'a>(&self, service: &YamlNode<'a>) -> YamlNode<'a> {
        YamlNode { path: self.origin.clone(), ..service.clone() }
    }
}

/// Reports why a path cannot be copied.
pub(super) fn report(origin: &YamlNode<'_>, error: &LocalError) {
    match error {
        LocalError::ForeignLink(_) => origin.error(format!("{error}; mount its target separately")),
        LocalError::TooManyEntries { .. } => {
            origin.error(format!("{error}; copy it into the service's image with `build`"));
        }
        _ => origin.error(error),
    }
}

/// Moves the largest copies into images, until the service's files fit into its definition.
pub(super) fn fit(service: &mut Service<'_>) {
    let mut copies = std::mem::take(&mut service.copies);
    // The key is proportional to the larger of a copy's shares of the two limits.
    copies.sort_by_key(|(_, tree)| {
        (tree.files.len() * FILES_BYTES_MAX).max(tree.bytes() * FILES_MAX)
    });

    while !fits(service)
        && let Some((copy, tree)) = copies.pop()
    {
        remove_from_definition(service, &tree);
        copy.mount_as_image(service);
    }

    // The first files of a volume cannot come from an image.
    let mut mounts = service.definition.mezzo.volumes.iter().flatten();
    if !fits(service)
        && let Some(sent) = mounts.find(|mount| !mount.files().is_empty())
    {
        service.node.peek("volumes").error(format!(
            "a release holds at most {FILES_MAX} local files with {} KiB for each service; pass \
             `--empty {}`, and fill that volume with `mezzo app volumes import`",
            FILES_BYTES_MAX >> 10,
            sent.name
        ));
    }
}

fn fits(service: &Service<'_>) -> bool {
    let mezzo = &service.definition.mezzo;
    let sent = mezzo.volumes.iter().flatten().flat_map(ProjectMount::files);
    let files = sent.chain(mezzo.files.iter().flatten());

    let sizes = Vec::from_iter(files.map(|file| file.content.len()));
    sizes.len() <= FILES_MAX && sizes.iter().sum::<usize>() <= FILES_BYTES_MAX
}

fn remove_from_definition(service: &mut Service<'_>, tree: &Tree) {
    let definition = &mut service.definition;
    let directories = Vec::from_iter(tree.directories.iter().map(|path| empty_directory(path)));
    definition.container.docker.parameters.retain(|parameter| !directories.contains(parameter));

    if let Some(files) = &mut definition.mezzo.files {
        files.retain(|file| tree.files.iter().all(|(_, copied)| copied.path != file.path));
    }
}

fn empty_directory(target: &str) -> Parameter {
    Parameter { key: "tmpfs".to_owned(), value: format!("{target}:ro,mode=755") }
}

/// Returns the text of a file whose name suggests a private key. Reading all files would be slow.
fn possible_key(path: &Path) -> String {
    let has_ending = path.extension().is_some_and(|ending| ending == "key" || ending == "pem");
    if has_ending { local::read_text(path).unwrap_or_default() } else { String::new() }
}
