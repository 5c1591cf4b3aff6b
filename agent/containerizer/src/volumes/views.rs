//! Prepares a persistent volume for the tasks that mount it as a view.
//!
//! | in the volume | content |
//! |---|---|
//! | `_data` | the files that views show |
//! | `.staging` | unfinished and `displaced` files, the `manifest`, and the records of the `filling` |
//! | `_replaced` | the changed files that a `delivery` has replaced |
//!
//! This code runs as root while tasks change `_data`. A task that holds the volume or has a whole
//! view can even rename all three directories. Every path therefore begins at an open `inode`, and
//! has no links.
//!
//! A launch that has nothing to add writes nothing, so that tasks can start on a full volume.

mod delivery;
mod displaced;
mod filling;
mod inode;
mod manifest;
mod staging;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use mezzo_agent_images::DirectoryCopy;
use mezzo_types::{DeliveryRequest, ViewRequest};

use self::delivery::{Delivery, DeliveryOutcome};
use self::displaced::Displaced;
pub(crate) use self::filling::Seed;
use self::filling::{Filling, MountKey};
use self::inode::{Inode, Lookup, Ownership};
use self::manifest::{Manifest, sha256};
pub(crate) use self::staging::FileKind;
use self::staging::Staging;
use super::named::fill;
use crate::sandbox::FileOwner;

const DATA: &str = "_data";
const REPLACED: &str = "_replaced";
/// The subpath that shows `_replaced`. Inside `_data`, a web server would publish those files.
const REPLACED_SUBPATH: &str = ".mezzo-replaced";

/// Failure to prepare a view.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ViewError {
    #[error(
        "the directory {0} of the persistent volume is missing; mount its disk, or restore the \
         directory"
    )]
    Vanished(PathBuf),
    #[error(
        "the path '{0}' in the volume has a symbolic link, or a file in place of a directory; \
         mount the whole volume, and remove that entry"
    )]
    Obstructed(PathBuf),
    #[error(
        "a task that held the volume has replaced its directory '{0}'; rename that entry in the \
         volume's directory on the agent"
    )]
    ReservedName(&'static str),
    #[error(
        "the volume is still empty, so it lacks the read-only subpath '{0}'; start a task that \
         writes to the volume first"
    )]
    Unused(PathBuf),
    #[error("could not prepare the files of the volume")]
    Io(#[from] io::Error),
}

/// One view of a container.
pub(crate) struct View<'a> {
    pub(crate) request: &'a ViewRequest,
    /// The container's user; `None` if the view is read-only.
    pub(crate) writer: Option<FileOwner>,
    /// The path of the image that the view covers.
    pub(crate) covered: Option<DirectoryCopy<'a>>,
}

impl View<'_> {
    fn subpath(&self) -> &Path {
        Path::new(&self.request.subpath)
    }

    /// Returns the image's directory, if the view asks for its files.
    fn image_files(&self) -> Option<DirectoryCopy<'_>> {
        let covered = self.covered.as_ref()?;
        self.request
            .copy_image
            .then(|| DirectoryCopy { layers: covered.layers.clone(), ..*covered })
    }

    /// Returns the kind of file to create if the subpath is missing.
    fn kind(&self, delivery: Option<&DeliveryRequest>) -> FileKind {
        let is_delivered =
            delivery.is_some_and(|all| all.files.contains_key(&self.request.subpath));
        if is_delivered { FileKind::File } else { FileKind::Directory }
    }

    /// Returns the ownership that the view needs, if any. For root it is that of the image's
    /// directory, because such images switch to other users.
    fn ownership(&self, root: FileOwner, kind: FileKind) -> io::Result<Option<Ownership>> {
        let mut in_image = None;
        if let Some(covered) = &self.covered
            && (self.writer.is_some() || self.request.copy_image)
        {
            let source = match kind {
                FileKind::Directory => covered.source,
                FileKind::File => covered.source.parent().unwrap_or(covered.source),
            };
            in_image =
                DirectoryCopy { source, layers: covered.layers.clone(), ..*covered }.ownership()?;
        }

        let user = self.writer.filter(|user| user.uid != root.uid);
        Ok(match (in_image, user) {
            (Some((uid, gid, mode)), None) => {
                Some(Ownership { owner: FileOwner { uid, gid }, mode })
            }
            (Some((_, gid, mode)), Some(user)) => {
                Some(Ownership { owner: FileOwner { gid, ..user }, mode: mode | 0o700 })
            }
            (None, user) => user.map(|owner| Ownership { owner, mode: 0o755 }),
        })
    }
}

/// An existing persistent volume. A task can make each method block for hours.
pub(crate) struct ViewedVolume {
    path: PathBuf,
    directory: Inode,
}

impl ViewedVolume {
    pub(crate) fn open(path: &Path) -> Result<Self, ViewError> {
        let path = match path.canonicalize() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(ViewError::Vanished(path.to_owned()));
            }
            canonical => canonical?,
        };
        Ok(ViewedVolume { directory: Inode::of_trusted(&path)?, path })
    }

    /// Creates and fills the sources of all `views` that one container has of this volume. The
    /// files of the `seeds` come first. `root` is the container's root, which owns new files until
    /// another user needs them. `other_writers` lists the other containers that can write to the
    /// volume.
    pub(crate) fn prepare(
        &self,
        mut views: Vec<View<'_>>,
        seeds: &[Seed<'_>],
        root: FileOwner,
        other_writers: impl FnOnce() -> BTreeSet<String>,
    ) -> Result<DeliveryOutcome, ViewError> {
        let request = views.iter().find_map(|view| view.request.delivery.as_ref());
        // Look for `.staging` last: another launch creates it before it begins to fill a directory.
        if request.is_none() && self.has_content(&views)? && !Staging::exists(&self.directory)? {
            return Ok(DeliveryOutcome::Delivered);
        }

        let staging = Staging::lock(&self.directory)?;
        if matches!(self.directory.find(DATA)?, Lookup::Missing) {
            staging.create(&self.directory, Path::new(DATA), FileKind::Directory, root)?;
        }
        let data = self.data()?;

        let shows_replaced = |view: &View<'_>| locate(view.subpath()).0 == REPLACED;
        let displaced = (request.is_some() || views.iter().any(shows_replaced))
            .then(|| self.displaced(&staging, &data, other_writers()))
            .transpose()?;
        views.retain(|view| !shows_replaced(view));
        let begin = |(displaced, request)| Delivery::begin(displaced, &data, &staging, request);
        let delivery = displaced.as_ref().zip(request).map(begin).transpose()?;

        // Parents come first, because a subdirectory would end their first use.
        views.sort_by_key(|view| view.request.subpath.len());
        let Some(mut delivery) = delivery else {
            fill_from_images(&staging, &data, &views, seeds, root)?;
            return Ok(DeliveryOutcome::Delivered);
        };

        for view in views.iter().filter(|view| view.kind(request) == FileKind::Directory) {
            delivery.record_directory(&view.request.subpath)?;
            let source = staging.open_or_create(&data, view.subpath(), FileKind::Directory)?;
            adopt_if_unused(&source, view, root)?;
        }

        let outcome = delivery.run()?;
        for view in &views {
            let kind = view.kind(request);
            staging.open_or_create(&data, view.subpath(), kind)?;
            if view.writer.is_some()
                && let Some(Ownership { owner, .. }) = view.ownership(root, kind)?
                && owner.uid != root.uid
            {
                delivery.hand_over(view.subpath(), root, owner)?;
            }
        }
        Ok(outcome)
    }

    /// Opens and settles the displaced entries. They belong to the owner of `data`.
    fn displaced<'a>(
        &self,
        staging: &'a Staging,
        data: &Inode,
        writers: BTreeSet<String>,
    ) -> Result<Displaced<'a>, ViewError> {
        let owner = Ownership::of(&data.metadata()?).owner;
        if matches!(self.directory.find(REPLACED)?, Lookup::Missing) {
            staging.create(&self.directory, Path::new(REPLACED), FileKind::Directory, owner)?;
        }
        let replaced = self.public(REPLACED)?;
        if replaced.metadata()?.uid() != owner.uid {
            Ownership { owner, mode: 0o755 }.apply(&replaced.path())?;
        }

        let displaced = Displaced { staging, replaced, writers };
        if let Err(error) = displaced.settle_all() {
            // The volume may be full. The entries stay for the next launch.
            tracing::warn!(path = ?self.path, %error, "could not check the displaced files");
        }
        Ok(displaced)
    }

    /// Returns the path and the inode number of a prepared view's source.
    pub(crate) fn source(&self, subpath: &str) -> Result<(PathBuf, u64), ViewError> {
        let (top, subpath) = locate(Path::new(subpath));
        let inode = self.public(top)?.open(subpath)?.metadata()?.ino();
        Ok((self.path.join(top).join(subpath).components().collect(), inode))
    }

    /// Returns the path and the inode number of the source of a whole view. The agent creates a
    /// volume for the host's root, so `user` gets it unless a task has got it before.
    pub(crate) fn whole_source(&self, user: FileOwner) -> Result<(PathBuf, u64), ViewError> {
        let metadata = self.directory.metadata()?;
        if metadata.uid() == 0 && user.uid != 0 {
            Ownership { owner: user, ..Ownership::of(&metadata) }.apply(&self.directory.path())?;
        }
        Ok((self.path.clone(), metadata.ino()))
    }

    /// Creates a missing mount point at a subpath. The launcher could not do that in a
    /// read-only view, or in the directory of another user. It does resolve links, inside the
    /// container, so a path with a link is left to it.
    pub(crate) fn create_mount_point(&self, path: &Path, kind: FileKind) -> Result<(), ViewError> {
        let (top, path) = locate(path);
        let top = self.public(top)?;
        if matches!(top.find(path)?, Lookup::Missing) {
            Staging::lock(&self.directory)?.open_or_create(&top, path, kind)?;
        }
        Ok(())
    }

    /// Returns whether only a forced delivery may change the volume's files.
    pub(super) fn has_changed_files(&self) -> Result<bool, ViewError> {
        let Some(staging) = Staging::lock_existing(&self.directory)? else { return Ok(false) };
        let Some(manifest) = Manifest::load(&staging)? else { return Ok(false) };
        Ok(manifest.has_changes(&self.data()?)?)
    }

    fn data(&self) -> Result<Inode, ViewError> {
        self.public(DATA)
    }

    /// Opens a directory that views show. Refuses a private directory under that name.
    fn public(&self, name: &'static str) -> Result<Inode, ViewError> {
        match self.directory.find(name)? {
            Lookup::Found(top) if top.metadata()?.is_dir() && !top.is_private()? => Ok(top),
            _ => Err(ViewError::ReservedName(name)),
        }
    }

    /// Returns whether the sources of all views are past their first use.
    fn has_content(&self, views: &[View<'_>]) -> io::Result<bool> {
        for view in views {
            match self.directory.find(Path::new(DATA).join(view.subpath()))? {
                Lookup::Found(source) if !source.is_empty_directory()? => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}

/// Returns the volume's directory that has a subpath, and the path below that directory.
fn locate(subpath: &Path) -> (&'static str, &Path) {
    subpath.strip_prefix(REPLACED_SUBPATH).map_or((DATA, subpath), |rest| (REPLACED, rest))
}

/// Returns the path of a view's source in the volume's directory.
pub(super) fn source_path(view: &ViewRequest) -> PathBuf {
    if view.whole {
        return PathBuf::new();
    }
    let (top, subpath) = locate(Path::new(&view.subpath));
    Path::new(top).join(subpath)
}

/// Creates the sources of the views of a volume without a delivery, and copies the images' files.
fn fill_from_images(
    staging: &Staging,
    data: &Inode,
    views: &[View<'_>],
    seeds: &[Seed<'_>],
    root: FileOwner,
) -> Result<(), ViewError> {
    let names_users = !seeds.is_empty() || views.iter().any(|view| view.request.user.is_some());
    let mut filling = Filling::open(staging, data, root, names_users)?;
    if let Some(filling) = &mut filling {
        for seed in seeds {
            filling.sow(seed)?;
        }
    }

    check_first_use(data, views)?;
    for view in views {
        let source = staging.open_or_create(data, view.subpath(), FileKind::Directory)?;
        adopt_if_unused(&source, view, root)?;
        match &mut filling {
            Some(filling) => join(filling, &source, view, root)?,
            None => copy_image(&source, view, staging)?,
        }
    }

    if let Some(filling) = filling {
        filling.close();
    }
    Ok(())
}

/// Gives a view the files and the owner that it would have got as the volume's first view.
fn join(
    filling: &mut Filling<'_>,
    source: &Inode,
    view: &View<'_>,
    root: FileOwner,
) -> Result<(), ViewError> {
    let ViewRequest { user, subpath, .. } = view.request;
    if let Some(user) = user {
        let target = view.covered.as_ref().map_or(Path::new(""), |covered| covered.source);
        if filling.note_launch(MountKey::new(user, target, subpath)) {
            adopt_for_writer(source, view, root)?;
        }
        if let Some(files) = view.image_files() {
            filling.sow(&Seed { user, subpath, files })?;
        }
    }

    // Each launch fills an empty directory, as in Docker.
    match view.image_files() {
        Some(files) if source.is_empty_directory()? => filling.copy(&files, view.subpath()),
        _ => Ok(()),
    }
}

/// Gives a directory that only root can change the ownership that a new writer needs. Root keeps
/// its access.
fn adopt_for_writer(source: &Inode, view: &View<'_>, root: FileOwner) -> io::Result<()> {
    let metadata = source.metadata()?;
    if view.writer.is_none() || !metadata.is_dir() {
        return Ok(());
    }
    let Some(wanted) = view.ownership(root, FileKind::Directory)? else { return Ok(()) };

    let current = Ownership::of(&metadata);
    let is_closed = current.owner.uid == root.uid && current.mode & 0o022 == 0;
    if current.is_default(root) || (is_closed && wanted.owner.uid != root.uid) {
        wanted.apply(&source.path())?;
    }
    Ok(())
}

/// Refuses to create a subpath in an empty volume for a mere reader. The volume would then never
/// get the owner and the files of its writer's image.
fn check_first_use(data: &Inode, views: &[View<'_>]) -> Result<(), ViewError> {
    let reads_part = |view: &View<'_>| view.writer.is_none() && !view.request.subpath.is_empty();
    if let Some(view) = views.first()
        && views.iter().all(reads_part)
        && data.is_empty_directory()?
    {
        return Err(ViewError::Unused(view.subpath().to_owned()));
    }
    Ok(())
}

/// Gives an empty directory of root the ownership that the view needs. Another owner stays, because
/// its task may be running.
fn adopt_if_unused(source: &Inode, view: &View<'_>, root: FileOwner) -> io::Result<()> {
    if source.metadata()?.uid() == root.uid
        && source.is_empty_directory()?
        && let Some(ownership) = view.ownership(root, FileKind::Directory)?
    {
        ownership.apply(&source.path())?;
    }
    Ok(())
}

/// Copies the image's files into an empty directory, or finishes an interrupted copy.
fn copy_image(source: &Inode, view: &View<'_>, staging: &Staging) -> io::Result<()> {
    let drafts = staging.path(&format!("image-{}", sha256(view.request.subpath.as_bytes())));
    let covered = view.image_files();
    let is_wanted = covered.is_some() && source.is_empty_directory()?;
    let is_unfinished = source.metadata()?.is_dir() && drafts.try_exists()?;
    if !is_wanted && !is_unfinished {
        return Ok(());
    }

    fill(&source.path(), &drafts, |copy| {
        let is_written = covered.map_or(Ok(false), |covered| covered.write_to(copy))?;
        if is_written {
            // `fill` passes the ownership of the copy on to the directory.
            Ownership::of(&source.metadata()?).apply(copy)?;
        }
        Ok(is_written)
    })?;
    fs::remove_dir_all(drafts)
}
