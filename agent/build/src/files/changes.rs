//! The upper directory of an overlay, and its archive as a layer of an OCI image.

use std::collections::{BTreeSet, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{lgetxattr, major, minor};
use tar::{EntryType, Header};

use super::selection::Entry;
use super::{Filter, Root, Selection};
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
/// The length of the field for a link's target in a header.
const LINK_BYTES_MAX: usize = 100;
const BUFFER_BYTES: usize = 256 << 10;

pub struct Changes(Selection);

impl Changes {
    pub fn read(directory: &Path) -> io::Result<Changes> {
        let root = Root::new(directory.to_owned());
        Selection::read(&root, Path::new("/"), &Filter::default()).map(Changes)
    }

    pub fn has_hard_links(&self) -> bool {
        self.entries().any(|entry| is_linked(&entry.metadata))
    }

    /// Returns the files of `base` that are among the changes only because they have got a further
    /// name. BuildKit's layers have just that name, as a copy.
    pub fn link_sources(&self, base: &Root) -> io::Result<BTreeSet<OsString>> {
        let mut sources = BTreeSet::new();

        for entry in self.entries().filter(|entry| is_linked(&entry.metadata)) {
            let path = entry.path_in(&self.0.path);
            let original = base.resolve_parent(&entry.relative)?;
            let mut parents = entry.relative.ancestors().skip(1);

            if original.symlink_metadata().is_ok_and(|old| has_same_status(&old, &entry.metadata))
                && !parents.any(|parent| is_opaque(&self.0.path.join(parent)))
                && attribute(&path, CAPABILITY) == attribute(&original, CAPABILITY)
                && hash(&path)? == hash(&original)?
            {
                sources.insert(entry.relative.clone().into_os_string());
            }
        }
        Ok(sources)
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
        let mut extensions = Vec::new();
        if let Some(target) = self.link_target(name, path, metadata)? {
            let is_symbolic = kind.is_symlink();
            header.set_entry_type(if is_symbolic { EntryType::Symlink } else { EntryType::Link });
            header.set_size(0);
            header.set_link_name_literal(&target[..target.len().min(LINK_BYTES_MAX)])?;
            extensions.extend((target.len() > LINK_BYTES_MAX).then_some(("linkpath", target)));
        }
        if kind.is_file()
            && let Some(value) = attribute(path, CAPABILITY)
        {
            extensions.push(("SCHILY.xattr.security.capability", value));
        }

        let extensions = extensions.iter().map(|(key, value)| (*key, value.as_slice()));
        self.builder.append_pax_extensions(extensions)?;
        if header.entry_type().is_file() {
            return self.builder.append_data(&mut header, name, File::open(path)?);
        }

        self.builder.append_data(&mut header, name, io::empty())?;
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
        let mut header = Header::new_gnu();
        header.set_size(0);
        header.set_mode(0);
        header.set_uid(0);
        header.set_gid(0);
        self.builder.append_data(&mut header, name, io::empty())
    }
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

fn is_opaque(directory: &Path) -> bool {
    attribute(directory, opaque_attribute()).is_some_and(|value| value == b"y")
}

fn has_same_status(first: &Metadata, second: &Metadata) -> bool {
    let status = |it: &Metadata| (it.mode(), it.uid(), it.gid(), it.mtime(), it.mtime_nsec());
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
