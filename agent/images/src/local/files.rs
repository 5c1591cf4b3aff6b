//! Reads the files of a directory or a tar archive that an untrusted user may control.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;

use super::LocalError;
use crate::digest::Digest;
use crate::manifest::quote;
use crate::unpack::{Kind, TarReader, UnpackError, clean};

/// Maximum number of entries in an archive. An image has about four per layer.
const ENTRIES_MAX: usize = 100_000;

/// Maximum number of links to follow to reach a file in an archive. `docker save` stores a repeated
/// layer as a link to its first occurrence.
const LINKS_MAX: usize = 8;

pub(crate) struct LocalFiles {
    path: PathBuf,
    source: File,
    /// The table of contents, if the source is an archive. The keys are digests of the file names,
    /// so that long names cannot exhaust memory.
    members: Option<HashMap<Digest, Member>>,
}

enum Member {
    File(Range<u64>),
    Link(Digest),
}

/// A file of a directory or an archive. Each clone has its own read position.
#[derive(Clone)]
pub(crate) struct LocalFile {
    file: Arc<File>,
    /// The byte range of `file` that has not been read yet.
    range: Range<u64>,
}

impl LocalFiles {
    /// Opens a directory or an archive, if it is below an `allowed` directory after resolving
    /// links.
    pub(crate) fn open(
        path: &Path,
        allowed: &[PathBuf],
        is_directory: bool,
    ) -> Result<LocalFiles, LocalError> {
        let refused = || LocalError::NotAllowed { path: path.to_owned() };
        let resolved = path.canonicalize().map_err(|_| refused())?;
        let mut allowed = allowed.iter().flat_map(|directory| directory.canonicalize());
        if !allowed.any(|directory| resolved.starts_with(directory)) {
            return Err(refused());
        }

        let flags = if is_directory { OFlags::DIRECTORY } else { OFlags::empty() };
        // Refuse symbolic links. The resolved path had none, so an attacker must have added any
        // link after the check above.
        let source = open(CWD, &resolved, flags, ResolveFlags::NO_SYMLINKS);
        let source = source.map_err(LocalError::read(path))?;

        let archive_error = |error: UnpackError| LocalError::Archive {
            path: path.to_owned(),
            source: error.into(),
        };
        let members =
            if is_directory { None } else { Some(list_members(&source).map_err(archive_error)?) };
        Ok(LocalFiles { path: path.to_owned(), source, members })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn contains(&self, name: &Path) -> bool {
        self.file(name).is_ok()
    }

    /// Opens a regular file. Follows links only within the source.
    pub(crate) fn file(&self, name: &Path) -> Result<LocalFile, LocalError> {
        let missing = || self.invalid(name, "is missing");
        if let Some(members) = &self.members {
            let range = find_member(members, name).ok_or_else(missing)?;
            let file = self.source.try_clone().map_err(LocalError::read(&self.path))?;
            return Ok(LocalFile::new(file, range));
        }

        let file = match open(&self.source, name, OFlags::empty(), ResolveFlags::BENEATH) {
            Err(Errno::NOENT) => return Err(missing()),
            Err(Errno::XDEV) => {
                return Err(self.invalid(name, "is a link to a file outside the image directory"));
            }
            opened => opened.map_err(LocalError::read(&self.path))?,
        };
        let metadata = file.metadata().map_err(LocalError::read(&self.path))?;
        if !metadata.is_file() {
            return Err(self.invalid(name, "is not a regular file"));
        }
        Ok(LocalFile::new(file, 0..metadata.len()))
    }

    pub(crate) fn invalid(&self, name: &Path, what_is_wrong: &'static str) -> LocalError {
        let name = quote([name.to_string_lossy()]);
        LocalError::Invalid { path: self.path.clone(), name, what_is_wrong }
    }
}

impl LocalFile {
    pub(crate) fn new(file: File, range: Range<u64>) -> LocalFile {
        LocalFile { file: Arc::new(file), range }
    }

    /// Returns the number of unread bytes.
    pub(crate) fn len(&self) -> u64 {
        self.range.end - self.range.start
    }
}

impl Read for LocalFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let limit = self.len().min(buffer.len() as u64) as usize;
        let length = self.file.read_at(&mut buffer[..limit], self.range.start)?;
        self.range.start += length as u64;
        Ok(length)
    }
}

fn open(
    directory: impl AsFd,
    path: &Path,
    flags: OFlags,
    resolve: ResolveFlags,
) -> Result<File, Errno> {
    // Use `NONBLOCK`, because opening a named pipe would otherwise wait for a writer.
    let flags = flags | OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    openat2(directory, path, flags, Mode::empty(), resolve).map(File::from)
}

fn list_members(archive: &File) -> Result<HashMap<Digest, Member>, UnpackError> {
    let mut archive = TarReader::new(BufReader::new(archive));
    let mut members = HashMap::new();
    for _ in 0..=ENTRIES_MAX {
        let Some(entry) = archive.next_entry()? else { return Ok(members) };
        let member = match entry.kind {
            Kind::File { .. } => Member::File(archive.locate_content()?),
            Kind::Symlink { target } => {
                Member::Link(member_key(&entry.path.with_file_name("").join(target)))
            }
            Kind::HardLink { target } => Member::Link(member_key(&target)),
            Kind::Directory | Kind::Special { .. } => continue,
        };
        members.insert(member_key(&entry.path), member);
    }
    Err(UnpackError::Damaged("it has more than 100,000 entries"))
}

fn find_member(members: &HashMap<Digest, Member>, name: &Path) -> Option<Range<u64>> {
    let mut key = member_key(name);
    for _ in 0..=LINKS_MAX {
        match members.get(&key)? {
            Member::File(range) => return Some(range.clone()),
            Member::Link(target) => key = *target,
        }
    }
    None
}

fn member_key(name: &Path) -> Digest {
    Digest::of(clean(name).as_os_str().as_encoded_bytes())
}
