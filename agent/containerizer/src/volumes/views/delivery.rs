//! Writes a framework's files into a volume, and deletes only bytes that a delivery has written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use mezzo_types::{DeliveredFile, DeliveryRequest};
use nix::fcntl::{AT_FDCWD, RenameFlags, renameat2};

use super::displaced::Displaced;
use super::inode::{Inode, Lookup, Ownership};
use super::manifest::{LOG_SUFFIXES, Manifest, Version};
use super::staging::{FileKind, Staging, split};
use super::{REPLACED_SUBPATH, ViewError};
use crate::sandbox::FileOwner;

/// The state of a volume's files before a launch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliveryOutcome {
    /// The volume has received the launch's files, now or earlier, or there are no such files.
    Delivered,
    /// Like `Delivered`, but `_replaced` has files.
    Replaced,
    /// The files were not written, because the volume has other data.
    Skipped,
    /// The files were not written, because the volume keeps too many replaced files.
    Postponed,
}

impl DeliveryOutcome {
    /// Returns the line for the `stderr` of a task that mounts the volume at `target`.
    pub(crate) fn warning(self, target: &str) -> Option<String> {
        let skipped = format!("the new files for '{target}' were not delivered");
        let remedy = format!("mount the subpath '{REPLACED_SUBPATH}' to copy or delete them");
        match self {
            Self::Delivered => None,
            Self::Replaced => Some(format!(
                "the volume at '{target}' keeps changed files that a delivery has replaced; {remedy}"
            )),
            Self::Skipped => Some(format!("{skipped}, because the volume's files have changed")),
            Self::Postponed => Some(format!(
                "{skipped}, because the volume keeps too many replaced files; {remedy}"
            )),
        }
    }
}

/// One delivery to a volume.
pub(super) struct Delivery<'a> {
    displaced: &'a Displaced<'a>,
    data: &'a Inode,
    staging: &'a Staging,
    request: &'a DeliveryRequest,
    manifest: Manifest,
}

impl<'a> Delivery<'a> {
    /// Reads or creates the manifest. Call it before creating anything in `data`: files that
    /// precede the first delivery, such as those of an import, count as a task's data unless they
    /// include the whole delivery.
    pub(super) fn begin(
        displaced: &'a Displaced<'a>,
        data: &'a Inode,
        staging: &'a Staging,
        request: &'a DeliveryRequest,
    ) -> io::Result<Self> {
        let manifest = match Manifest::load(staging)? {
            Some(manifest) => manifest,
            None => {
                let mut manifest = Manifest { sent_at: request.sent_at, ..Manifest::default() };
                if !data.is_empty_directory()? {
                    let delivered = Manifest { files: versions(request), ..Manifest::default() };
                    manifest.is_obstructed = delivered.has_changes(data)?;
                }
                manifest.store(staging)?;
                manifest
            }
        };
        Ok(Delivery { displaced, data, staging, request, manifest })
    }

    /// Records a subpath that is about to be created, so that a later writer gets that directory.
    pub(super) fn record_directory(&mut self, subpath: &str) -> io::Result<()> {
        if matches!(self.data.find(subpath)?, Lookup::Missing) {
            self.manifest.directories.insert(subpath.to_owned());
            self.manifest.store(self.staging)?;
        }
        Ok(())
    }

    /// Writes the files if the rules allow that. After a crash, any later delivery continues.
    pub(super) fn run(&mut self) -> Result<DeliveryOutcome, ViewError> {
        let request = self.request;
        let wanted = versions(request);
        let is_forced = request.sent_at > self.manifest.sent_at;
        if wanted.is_empty() || (wanted == self.manifest.files && !is_forced) {
            return self.success();
        }
        if !is_forced && (self.manifest.has_changes(self.data)? || self.record_obstruction()?) {
            return Ok(DeliveryOutcome::Skipped);
        }
        if self.displaced.is_full()? {
            return Ok(DeliveryOutcome::Postponed);
        }

        let mut obsolete = Vec::new();
        for (path, versions) in &mut self.manifest.files {
            if !wanted.contains_key(path) {
                versions.insert(Version::Absent);
                obsolete.push(path.clone());
            }
        }
        for (path, file) in &request.files {
            let versions = self.manifest.files.entry(path.clone());
            versions.or_insert_with(|| [Version::Absent].into()).insert(version(file));
        }
        self.manifest.store(self.staging)?;

        if is_forced {
            self.remove_databases()?;
        }
        for path in obsolete {
            self.remove(&path)?;
        }
        for (path, file) in &request.files {
            if is_forced {
                self.clear_parents(path)?;
            }
            self.write(path, file)?;
            mezzo_fault_points::hit!("agent.view.file_delivered");
        }

        self.manifest.files = wanted;
        self.manifest.sent_at = self.manifest.sent_at.max(request.sent_at);
        self.manifest.is_obstructed = false;
        self.manifest.store(self.staging)?;
        self.success()
    }

    fn success(&self) -> Result<DeliveryOutcome, ViewError> {
        let has_replaced = self.displaced.has_replaced_files()?;
        Ok(if has_replaced { DeliveryOutcome::Replaced } else { DeliveryOutcome::Delivered })
    }

    /// Gives `writer` the files and directories that the agent has made at or below `subpath`, as
    /// far as they belong to `root`. So it does not matter which task of a volume starts first.
    pub(super) fn hand_over(
        &self,
        subpath: &Path,
        root: FileOwner,
        writer: FileOwner,
    ) -> io::Result<()> {
        let made = self.manifest.files.keys().chain(&self.manifest.directories);
        let paths = made.flat_map(|path| Path::new(path).ancestors());
        for path in BTreeSet::from_iter(paths.filter(|path| path.starts_with(subpath))) {
            let Lookup::Found(found) = self.data.find(path)? else { continue };
            let metadata = found.metadata()?;
            // A file with another hard link may also exist outside the volume.
            if metadata.uid() == root.uid && (metadata.is_dir() || metadata.nlink() == 1) {
                chown(found.path(), Some(writer.uid), Some(writer.gid))?;
            }
        }
        Ok(())
    }

    /// Returns whether a task has taken the path of a new file, and stores that fact.
    fn record_obstruction(&mut self) -> io::Result<bool> {
        for (path, file) in &self.request.files {
            let lookup = self.data.find(path)?;
            let is_own = self.manifest.files.keys().any(|own| Path::new(path).starts_with(own));
            let is_free = is_own || matches!(lookup, Lookup::Missing);
            if !is_free && !version(file).matches(&lookup)? {
                self.manifest.is_obstructed = true;
                self.manifest.store(self.staging)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Moves each database that has a log to `_replaced`, together with that log.
    fn remove_databases(&mut self) -> Result<(), ViewError> {
        for path in Vec::from_iter(self.manifest.files.keys().cloned()) {
            if !self.manifest.has_log(self.data, &path)? {
                continue;
            }

            // The log is useless without its database, so even an unchanged database is kept.
            self.manifest.files.remove(&path);
            self.remove(&path)?;
            for suffix in LOG_SUFFIXES.into_iter().chain(["-shm"]) {
                self.remove(&format!("{path}{suffix}"))?;
            }
        }
        Ok(())
    }

    /// Removes a link or a file that has the name of a directory above `path`.
    fn clear_parents(&self, path: &str) -> Result<(), ViewError> {
        for (end, _) in path.match_indices('/') {
            let parent = &path[..end];
            match self.data.find(parent)? {
                Lookup::Found(found) if found.metadata()?.is_dir() => {}
                _ => return self.remove(parent),
            }
        }
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<(), ViewError> {
        let (parent, name) = split(Path::new(path))?;
        let Lookup::Found(parent) = self.data.find(parent)? else { return Ok(()) };
        if !parent.metadata()?.is_dir() || matches!(parent.find(name)?, Lookup::Missing) {
            return Ok(());
        }

        self.displace(path, |aside| {
            fs::rename(parent.path().join(name), aside)?;
            parent.sync()
        })
    }

    fn write(&self, path: &str, file: &DeliveredFile) -> Result<(), ViewError> {
        let (parent, name) = split(Path::new(path))?;
        let parent = self.staging.open_or_create(self.data, parent, FileKind::Directory)?;
        let lookup = parent.find(name)?;
        let (predecessor, flags) = match &lookup {
            // Keep the inode, which other tasks may have opened or mounted.
            Lookup::Found(old) if version(file).matches(&lookup)? => {
                return Ok(fs::set_permissions(old.path(), Permissions::from_mode(file.mode))?);
            }
            Lookup::Found(old) => (old, RenameFlags::RENAME_EXCHANGE),
            Lookup::Obstructed => (&parent, RenameFlags::RENAME_EXCHANGE),
            Lookup::Missing => (&parent, RenameFlags::RENAME_NOREPLACE),
        };

        let draft_path = self.staging.path("content");
        let mut draft = File::create(&draft_path)?;
        draft.write_all(content(file))?;
        Ownership { mode: file.mode, ..Ownership::of(&predecessor.metadata()?) }
            .apply(&draft_path)?;
        draft.sync_all()?;

        self.displace(path, |aside| {
            fs::rename(&draft_path, aside)?;
            renameat2(AT_FDCWD, aside, AT_FDCWD, &parent.path().join(name), flags)?;
            parent.sync()
        })
    }

    fn displace(
        &self,
        path: &str,
        move_to: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<(), ViewError> {
        let delivered = self.manifest.files.get(path).cloned().unwrap_or_default();
        Ok(self.displaced.add(path, delivered, move_to)?)
    }
}

/// The master refuses a file without a value.
fn content(file: &DeliveredFile) -> &[u8] {
    file.content.value.as_ref().map_or(&[], |value| &value.data)
}

fn version(file: &DeliveredFile) -> Version {
    Version::of(content(file), file.mode)
}

/// Returns the [`Manifest::files`] after a delivery.
fn versions(request: &DeliveryRequest) -> BTreeMap<String, BTreeSet<Version>> {
    request.files.iter().map(|(path, file)| (path.clone(), [version(file)].into())).collect()
}
