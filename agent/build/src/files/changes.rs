//! The upper directory of an overlay, and its archive as a layer of an OCI image.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{lgetxattr, major, minor};
use tar::{EntryType, Header};

use super::selection::Entry;
use super::{Filter, Ownership, Root, Selection};
use crate::digest::{Digest, DigestWriter};
use crate::overlay::opaque_attribute;

/// The beginning of a name that deletes a file of a lower layer.
const WHITEOUT: &str = ".wh.";
/// The name that deletes all lower files of its directory.
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";
/// The only extended attribute that BuildKit puts into a layer.
const CAPABILITY: &str = "security.capability";
/// Enough for that attribute, and for the mark of an opaque directory.
const ATTRIBUTE_BYTES_MAX: usize = 64;
/// The length of the fields for a name and for a link's target in a header.
const NAME_BYTES_MAX: usize = 100;
/// The name of an entry that has a longer name or target of the next entry.
const LONG_NAME: &[u8] = b"././@LongLink";
const BUFFER_BYTES: usize = 256 << 10;

pub struct Changes(Selection);

impl Changes {
    pub fn read(directory: &Path) -> io::Result<Changes> {
        let root = Root::new(directory.to_owned());
        Selection::read(&root, Path::new("/"), &Filter::default()).map(Changes)
    }

    /// Returns the user and the group of the root directory, which no archive has.
    pub fn root_owner(&self) -> (u32, u32) {
        let Ownership { uid, gid, .. } = self.0.ownership();
        (uid, gid)
    }

    /// Removes the files that equal those of `base`, as after a needless `chown`. Those with a
    /// further name must stay for later steps, and are returned: BuildKit's layers omit them too.
    pub fn drop_unchanged(&mut self, base: &Root) -> io::Result<BTreeSet<OsString>> {
        let mut linked = BTreeSet::new();
        let mut has_dropped = false;

        for entry in self.entries().filter(|entry| entry.metadata.is_file()) {
            if !self.is_unchanged(entry, base)? {
                continue;
            }
            if is_linked(&entry.metadata) {
                linked.insert(entry.relative.clone().into_os_string());
            } else {
                remove_without_trace(&entry.path_in(&self.0.path))?;
                has_dropped = true;
            }
        }

        if has_dropped {
            *self = Changes::read(&self.0.path)?;
        }
        Ok(linked)
    }

    fn is_unchanged(&self, entry: &Entry, base: &Root) -> io::Result<bool> {
        let path = entry.path_in(&self.0.path);
        // A directory that has replaced a link is opaque, so no file behind that link is read.
        let original = entry.path_in(base.path());
        let mut parents = entry.relative.ancestors().skip(1);

        Ok(original.symlink_metadata().is_ok_and(|old| has_same_status(&old, &entry.metadata))
            && !parents.any(|parent| is_opaque(&self.0.path.join(parent)))
            && attribute(&path, CAPABILITY) == attribute(&original, CAPABILITY)
            && hash(&path)? == hash(&original)?)
    }

    /// Writes the same bytes for as long as the files stay the same.
    pub fn write_archive(
        &self,
        omitted: &BTreeSet<OsString>,
        output: impl Write,
    ) -> io::Result<()> {
        let builder = tar::Builder::new(BufWriter::with_capacity(BUFFER_BYTES, output));
        let mut archive = Archive { builder, first_names: HashMap::new() };

        for entry in self.entries().filter(|entry| !omitted.contains(entry.relative.as_os_str())) {
            archive.add(&entry.relative, &entry.path_in(&self.0.path), &entry.metadata)?;
        }
        archive.builder.into_inner()?.into_inner()?;
        Ok(())
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.0.entries.iter().skip(1)
    }
}

struct Archive<W: Write> {
    builder: tar::Builder<W>,
    /// The first name of each file with several names, by its inode.
    first_names: HashMap<u64, PathBuf>,
}

impl<W: Write> Archive<W> {
    fn add(&mut self, name: &Path, path: &Path, metadata: &Metadata) -> io::Result<()> {
        let kind = metadata.file_type();
        if kind.is_socket() {
            return Ok(());
        }
        if kind.is_char_device() && metadata.rdev() == 0 {
            let mut whiteout = OsString::from(WHITEOUT);
            whiteout.push(name.file_name().unwrap_or_default());
            return self.add_whiteout(&name.with_file_name(whiteout));
        }

        let mut header = header_of(metadata)?;
        if kind.is_file()
            && let Some(value) = attribute(path, CAPABILITY)
        {
            self.builder.append_pax_extensions([("SCHILY.xattr.security.capability", &*value)])?;
        }
        if let Some(target) = self.link_target(name, path, metadata)? {
            let is_symbolic = kind.is_symlink();
            header.set_entry_type(if is_symbolic { EntryType::Symlink } else { EntryType::Link });
            header.set_size(0);
            self.fill(&mut header.as_old_mut().linkname, EntryType::GNULongLink, &target)?;
        }

        if header.entry_type().is_file() {
            return self.append(header, name, File::open(path)?);
        }
        self.append(header, name, io::empty())?;
        if kind.is_dir() && is_opaque(path) {
            self.add_whiteout(&name.join(OPAQUE_WHITEOUT))?;
        }
        Ok(())
    }

    /// Returns the target of a symbolic link, or an earlier name of a file.
    fn link_target(
        &mut self,
        name: &Path,
        path: &Path,
        metadata: &Metadata,
    ) -> io::Result<Option<Vec<u8>>> {
        let target = if metadata.is_symlink() {
            Some(fs::read_link(path)?)
        } else if is_linked(metadata) {
            let first = self.first_names.entry(metadata.ino()).or_insert_with(|| name.to_owned());
            (first != name).then(|| first.clone())
        } else {
            None
        };
        Ok(target.map(|target| target.into_os_string().into_vec()))
    }

    fn add_whiteout(&mut self, name: &Path) -> io::Result<()> {
        self.append(bare_header(EntryType::Regular, 0), name, io::empty())
    }

    fn append(&mut self, mut header: Header, name: &Path, content: impl Read) -> io::Result<()> {
        let name = name.as_os_str().as_bytes();
        self.fill(&mut header.as_old_mut().name, EntryType::GNULongName, name)?;
        header.set_cksum();
        self.builder.append(&header, content)
    }

    /// Writes `text` into a field, and into an entry of `kind` if it is longer. The library would
    /// tidy the text, and needs some of it to be UTF-8.
    fn fill(
        &mut self,
        field: &mut [u8; NAME_BYTES_MAX],
        kind: EntryType,
        text: &[u8],
    ) -> io::Result<()> {
        let length = text.len().min(NAME_BYTES_MAX);
        field[..length].copy_from_slice(&text[..length]);
        if length == text.len() {
            return Ok(());
        }

        let text = [text, b"\0"].concat();
        let header = bare_header(kind, text.len() as u64);
        self.append(header, Path::new(OsStr::from_bytes(LONG_NAME)), text.as_slice())
    }
}

fn bare_header(kind: EntryType, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn header_of(metadata: &Metadata) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_metadata(metadata);
    header.set_mode(metadata.mode() & 0o7777);
    header.set_mtime(metadata.mtime().try_into().unwrap_or(0));
    header.set_device_major(major(metadata.rdev()))?;
    header.set_device_minor(minor(metadata.rdev()))?;
    Ok(header)
}

fn is_linked(metadata: &Metadata) -> bool {
    metadata.is_file() && metadata.nlink() > 1
}

/// Returns whether a directory of a layer hides the files of the layers below.
pub fn is_opaque(directory: &Path) -> bool {
    attribute(directory, opaque_attribute()).is_some_and(|value| value == b"y")
}

/// Removes a file, and keeps the time of its directory, which caches of fonts and modules compare.
fn remove_without_trace(path: &Path) -> io::Result<()> {
    let directory = File::open(path.parent().unwrap_or(path))?;
    let modified = directory.metadata()?.modified()?;
    fs::remove_file(path)?;
    directory.set_modified(modified)
}

fn has_same_status(first: &Metadata, second: &Metadata) -> bool {
    let status = |it: &Metadata| (it.mode(), it.uid(), it.gid(), it.len(), it.modified().ok());
    status(first) == status(second)
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0; ATTRIBUTE_BYTES_MAX];
    let length = lgetxattr(path, OsStr::new(name), &mut value).ok()?;
    Some(value[..length].to_vec())
}

fn hash(path: &Path) -> io::Result<Digest> {
    let mut hasher = DigestWriter::new(io::sink());
    io::copy(&mut File::open(path)?, &mut hasher)?;
    Ok(hasher.finish().1)
}
