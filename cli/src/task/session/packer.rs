//! Packs a local file or directory. After a failure the archive is cut short, so the receiver
//! cannot take it as complete.

use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::path::{Path, PathBuf};

use tar::{Builder, Header};

use crate::output::failure::warn;

#[derive(Debug, thiserror::Error)]
#[error("could not read {}", path.display())]
pub(super) struct PackError {
    pub(super) path: PathBuf,
    pub(super) source: io::Error,
}

/// Writes an archive whose top-level entry is `name`. Follows a symbolic link only at `from`
/// itself.
pub(super) fn pack(from: &Path, name: &Path, mut to: impl Write) -> Result<(), PackError> {
    // Dropping the builder would append zeros, which would complete the current file and the
    // archive.
    let mut archive = ManuallyDrop::new(Builder::new(&mut to));
    archive.follow_symlinks(false);
    let root = from.canonicalize().map_err(unreadable(from))?;
    if !root.is_file() && !root.is_dir() {
        return Err(unreadable(from)(io::Error::other("not a regular file or a directory")));
    }
    append_tree(&mut archive, &root, name)?;
    archive.finish().map_err(unreadable(from))
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> PackError {
    move |source| PackError { path: path.to_owned(), source }
}

/// The system's limit on the length of a path bounds the recursion.
fn append_tree(
    archive: &mut Builder<impl Write>,
    path: &Path,
    name: &Path,
) -> Result<(), PackError> {
    let unreadable = unreadable(path);
    let kind = path.symlink_metadata().map_err(&unreadable)?.file_type();
    if kind.is_file() {
        append_file(archive, path, name).map_err(&unreadable)?;
    } else if kind.is_symlink() {
        archive.append_path_with_name(path, name).map_err(&unreadable)?;
    } else if kind.is_dir() {
        archive.append_dir(name, path).map_err(&unreadable)?;
        for entry in fs::read_dir(path).map_err(&unreadable)? {
            let entry = entry.map_err(&unreadable)?;
            append_tree(archive, &entry.path(), &name.join(entry.file_name()))?;
        }
    } else {
        warn(&format!("skipped {}: sockets, pipes and devices are not copied", path.display()));
    }
    Ok(())
}

fn append_file(archive: &mut Builder<impl Write>, path: &Path, name: &Path) -> io::Result<()> {
    let content = FileContent::open(path)?;
    let mut header = Header::new_gnu();
    header.set_metadata(content.metadata());
    archive.append_data(&mut header, name, content)
}

/// The bytes that a header has announced. The last bytes are withheld if the file has changed.
pub(crate) struct FileContent {
    file: io::Take<File>,
    before: Metadata,
}

impl FileContent {
    pub(crate) fn open(path: &Path) -> io::Result<FileContent> {
        let file = File::open(path)?;
        let before = file.metadata()?;
        let content = FileContent { file: file.take(before.len()), before };

        // The header alone completes an empty file.
        if content.before.len() == 0 {
            content.check_end()?;
        }
        Ok(content)
    }

    /// Returns the state of the file when it was opened.
    pub(crate) fn metadata(&self) -> &Metadata {
        &self.before
    }

    fn check_end(&self) -> io::Result<()> {
        let mut file = self.file.get_ref();
        let is_intact = self.file.limit() == 0
            && file.read(&mut [0])? == 0
            && file.metadata()?.modified()? == self.before.modified()?;
        let problem = "the file changed during the copy, or reports a wrong size";
        if is_intact { Ok(()) } else { Err(io::Error::other(problem)) }
    }
}

impl Read for FileContent {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.file.limit() == 0 || buffer.is_empty() {
            return Ok(0);
        }
        let length = self.file.read(buffer)?;
        if length == 0 || self.file.limit() == 0 {
            self.check_end()?;
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    const HEADER_BYTES: usize = 512;
    const FILE_BYTES: usize = 100;

    /// Calls a function with the length of each write.
    struct Observer<F>(F);

    impl<F: FnMut(usize)> Write for Observer<F> {
        fn write(&mut self, data: &[u8]) -> io::Result<usize> {
            self.0(data.len());
            Ok(data.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn changed_file_leaves_its_entry_incomplete() {
        for new_length in [FILE_BYTES - 1, FILE_BYTES, FILE_BYTES + 1] {
            let file = tempfile::NamedTempFile::new().unwrap();
            fs::write(&file, [1; FILE_BYTES]).unwrap();
            file.as_file().set_modified(UNIX_EPOCH).unwrap();

            let mut written = 0;
            let archive = Observer(|length: usize| {
                written += length;
                fs::write(&file, vec![2; new_length]).unwrap();
            });
            pack(file.path(), Path::new("name"), archive).unwrap_err();
            assert!(written < HEADER_BYTES + FILE_BYTES, "{new_length}: {written}");
        }
    }
}
