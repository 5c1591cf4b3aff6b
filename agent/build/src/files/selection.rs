//! The files that a step reads.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Write};
use std::mem::MaybeUninit;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use mezzo_builds::{Glob, IgnoreFile, Verdict};
use rustix::fs::{lgetxattr, llistxattr};

use super::{Ownership, Root};
use crate::plan::absolute;

const WILDCARDS: [char; 3] = ['*', '?', '['];
/// In a source of `COPY --parents`, the directories before this text are not kept.
const PIVOT: &str = "/./";
/// The limit of Linux for an extended attribute, and for the names of a file's attributes.
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// The patterns that choose among the files of a directory.
#[derive(Default)]
pub struct Filter {
    /// `None` includes all files.
    includes: Option<IgnoreFile>,
    excludes: IgnoreFile,
}

/// A file, or a directory with the chosen files below it.
pub struct Selection {
    /// The name that a file gets in a directory.
    pub(super) name: OsString,
    /// The place of the file, without links.
    pub path: PathBuf,
    /// Each directory precedes its files. The first entry is the file or the directory itself.
    pub(super) entries: Vec<Entry>,
}

pub(super) struct Entry {
    /// The path below [`Selection::path`].
    pub(super) relative: PathBuf,
    pub(super) metadata: Metadata,
    /// False for a directory that only leads to chosen files.
    pub(super) is_chosen: bool,
}

impl Entry {
    /// Returns the path of the entry, or of its copy, if the selection is at `top`.
    pub(super) fn path_in(&self, top: &Path) -> PathBuf {
        // Joining an empty path would add a slash, which a file cannot have.
        if self.relative.as_os_str().is_empty() { top.to_owned() } else { top.join(&self.relative) }
    }
}

impl Selection {
    /// Returns the matches of a source of `COPY`. A pattern with wildcards needs no match.
    pub fn find(
        root: &Root,
        pattern: &str,
        excludes: &[String],
        keeps_parents: bool,
    ) -> io::Result<Vec<Selection>> {
        let patterns = |texts: &[String]| IgnoreFile::of_patterns(texts).map_err(io::Error::other);
        let mut filter = Filter { includes: None, excludes: patterns(excludes)? };
        let mut start = pattern;

        if keeps_parents {
            let (before, kept) = pattern.split_once(PIVOT).unwrap_or(("/", pattern));
            let kept = absolute("/", kept);
            if kept != "/" {
                filter.includes = Some(patterns(&[kept])?);
            }
            if !pattern.contains(WILDCARDS) {
                root.resolve_parent(Path::new(pattern))?.symlink_metadata()?;
            }
            start = before;
        }

        let paths = expand_wildcards(root, &absolute("/", start))?;
        paths.iter().map(|path| Selection::read(root, path, &filter)).collect()
    }

    /// Selects one path, and follows it if it is a link.
    pub fn read(root: &Root, path: &Path, filter: &Filter) -> io::Result<Selection> {
        let name = path.file_name().unwrap_or_default().to_owned();
        let path = root.resolve(path)?;
        let metadata = path.symlink_metadata()?;
        let is_directory = metadata.is_dir();

        let entries = vec![Entry { relative: PathBuf::new(), metadata, is_chosen: true }];
        let mut selection = Selection { name, path, entries };
        if is_directory {
            selection.add_children(Path::new(""), &mut Vec::new(), filter)?;
        }
        Ok(selection)
    }

    /// `names` has the parts of `directory`.
    fn add_children(
        &mut self,
        directory: &Path,
        names: &mut Vec<String>,
        filter: &Filter,
    ) -> io::Result<()> {
        for name in sorted_names(&self.path.join(directory))? {
            names.push(name.to_string_lossy().into_owned());
            self.add(directory.join(name), names, filter)?;
            names.pop();
        }
        Ok(())
    }

    fn add(
        &mut self,
        relative: PathBuf,
        names: &mut Vec<String>,
        filter: &Filter,
    ) -> io::Result<()> {
        let verdict = filter.excludes.judge(names);
        let includes = filter.includes.as_ref();
        let is_included = includes.is_none_or(|list| list.judge(names) != Verdict::Included);
        let may_lead_on = includes.is_none_or(|list| list.may_match_below(names));
        if verdict == Verdict::Excluded || !(is_included || may_lead_on) {
            return Ok(());
        }

        let metadata = self.path.join(&relative).symlink_metadata()?;
        let is_directory = metadata.is_dir();
        let is_chosen = is_included && verdict == Verdict::Included;
        self.entries.push(Entry { relative: relative.clone(), metadata, is_chosen });

        let count = self.entries.len();
        if is_directory {
            self.add_children(&relative, names, filter)?;
        }
        if !is_chosen && self.entries.len() == count {
            self.entries.pop();
        }
        Ok(())
    }

    pub fn is_directory(&self) -> bool {
        self.entries[0].metadata.is_dir()
    }

    /// Returns the owner and the mode of the file or the directory itself.
    pub fn ownership(&self) -> Ownership {
        let metadata = &self.entries[0].metadata;
        Ownership { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() }
    }

    /// Writes all that a copy keeps, except for times, in a form that no other files have.
    pub fn describe(&self, output: &mut impl Write) -> io::Result<()> {
        writeln!(output, "{:?} {}", self.name, self.entries.len())?;

        for entry in &self.entries {
            let Entry { relative, metadata, .. } = entry;
            let path = entry.path_in(&self.path);
            let owner = (metadata.uid(), metadata.gid());
            let attributes = extended_attributes(&path)?;
            writeln!(output, "{relative:?} {} {owner:?} {attributes:?}", metadata.mode())?;

            if metadata.is_symlink() {
                writeln!(output, "{:?}", fs::read_link(&path)?)?;
            } else if metadata.is_file() {
                writeln!(output, "{}", metadata.len())?;
                io::copy(&mut File::open(&path)?, output)?;
            }
        }
        Ok(())
    }
}

/// Returns the paths in `root` that match an absolute pattern. The names before the first
/// wildcard must exist, and only they may be links.
fn expand_wildcards(root: &Root, pattern: &str) -> io::Result<Vec<PathBuf>> {
    let Some(wildcard) = pattern.find(WILDCARDS) else {
        return Ok(vec![pattern.into()]);
    };
    let (start, rest) = pattern.split_at(pattern[..wildcard].rfind('/').unwrap_or(0));
    root.resolve(start)?.metadata()?;
    let mut paths = vec![PathBuf::from(start)];

    for (depth, text) in rest.split('/').skip(1).enumerate() {
        let invalid = || io::Error::new(ErrorKind::InvalidInput, "write [[] for a [ in a name");
        let glob = Glob::new(text).ok_or_else(invalid)?;

        for parent in std::mem::take(&mut paths) {
            let directory = root.resolve(&parent)?;
            if directory.is_dir() && (depth == 0 || directory == root.resolve_parent(&parent)?) {
                let mut names = sorted_names(&directory)?;
                names.retain(|name| glob.matches(&name.to_string_lossy()));
                paths.extend(names.iter().map(|name| parent.join(name)));
            }
        }
    }
    Ok(paths)
}

fn sorted_names(directory: &Path) -> io::Result<Vec<OsString>> {
    let names = fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Returns the names and values of a file's extended attributes, such as its capabilities.
pub(super) fn extended_attributes(path: &Path) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let mut name_buffer = [MaybeUninit::uninit(); ATTRIBUTE_BYTES_MAX];
    let mut value_buffer = [MaybeUninit::uninit(); ATTRIBUTE_BYTES_MAX];
    let (names, _) = llistxattr(path, &mut name_buffer)?;

    let mut attributes = Vec::new();
    for name in names.split(|&byte| byte == 0) {
        if !name.is_empty() {
            let (value, _) = lgetxattr(path, name, &mut value_buffer)?;
            attributes.push((OsStr::from_bytes(name).to_owned(), value.to_vec()));
        }
    }
    Ok(attributes)
}
