//! One output file of a run and its rotated files.
//!
//! `mezzo-init` only appends to the file, so existing bytes never change. Rotation copies the
//! oldest bytes to a rotated file, called a *piece* (`stdout.1` is the newest). It then removes
//! them from the head of the file with a call that is atomic with respect to writers. No byte is
//! lost or duplicated, and the task keeps running.
//!
//! The *head* is the start of the output file. On ext4 and XFS, rotation cuts it out (collapses the
//! range), so the file gets shorter. On btrfs and tmpfs, rotation can only punch a hole there: the
//! disk space is freed, but the file keeps its length.
//!
//! Holes in the output file stay holes in the piece. Otherwise a task could fill the disk by making
//! its output a sparse file of terabytes.
//!
//! A *position* counts bytes from the task's first write, regardless of rotation. Each piece has an
//! extended attribute, writable only by root, with its start position and the number of bytes
//! collapsed before it.
//!
//! # Crashes
//! A rotation has four steps: copy the head to a temporary file (the *draft*) and sync it, punch a
//! hole in the head, rename the draft to `.1`, and collapse the hole. The files themselves show how
//! far an interrupted rotation got:
//!
//! | draft | head | recovery |
//! |---|---|---|
//! | exists | data | the data is still in the file: the draft is dropped |
//! | exists | hole | the draft is the only copy: it becomes `.1` |
//! | – | hole of `.1`'s length | collapsed, if the file system can |

mod locks;
mod trim;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt, fchown};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::Bytes;
use mezzo_agent_disk::{create_uncounted, rename_uncounted};
use mezzo_agent_sys::{get_xattr, set_xattr};
use nix::errno::Errno;
use nix::fcntl::{AtFlags, FallocateFlags, OFlag, fallocate, open, openat};
use nix::sys::stat::Mode;
use nix::unistd::{UnlinkatFlags, Whence, lseek, unlinkat};
use parking_lot::RwLock;

use super::beneath::open_file;
use super::times::Times;
use crate::host::path_lookup::Links;
use crate::host::xattr::xattr_name;
use locks::LogLock;

pub use locks::LogLocks;

/// Maximum number of rotated files per output file. The agent ignores files with a higher suffix,
/// such as `stdout.101`.
pub const PIECES_MAX: u32 = 100;
/// Readers skip a hole in a sparse file only if the hole has at least this many bytes. Smaller
/// holes are not skipped, because the kernel can report freshly written data as a small hole while
/// a task appends to the file.
pub const HOLE_BYTES_MIN: u64 = 64 << 20;
/// Extended attribute of a rotated file. It stores where the file's data starts in the task's whole
/// output. Only root can change the attribute, so tasks cannot forge it.
const ATTRIBUTE: &str = "log";

/// Rotation limits for an output file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogLimits {
    /// Size in bytes above which the file is rotated; also the size of a rotated file.
    pub max_bytes: u64,
    /// Number of rotated files to keep, 1 to 100.
    pub pieces: u32,
}

impl LogLimits {
    /// Smallest size at which a task may have its output rotated. Each rotation syncs a file.
    pub(crate) const TASK_BYTES_MIN: u64 = 1 << 20;

    /// Extended attribute of an output file that has limits of its own. It outlives a restart of
    /// the agent.
    const ATTRIBUTE: &str = "log_limits";

    /// Gives an output file these limits instead of the agent's.
    pub(crate) fn store(self, file: &OwnedFd) -> io::Result<()> {
        set_xattr(
            file,
            &xattr_name(Self::ATTRIBUTE),
            attribute(self.max_bytes, self.pieces.into()).as_bytes(),
        )
    }

    /// Lowers these limits to those that were [stored](Self::store) for `file`.
    fn lowered_for(self, file: &File) -> LogLimits {
        let stored = get_xattr(file, &xattr_name(Self::ATTRIBUTE)).ok().flatten();
        let Some((max_bytes, pieces)) = stored.and_then(|value| parse_attribute(&value)) else {
            return self;
        };
        let pieces = u32::try_from(pieces).unwrap_or(u32::MAX);
        LogLimits { max_bytes: self.max_bytes.min(max_bytes), pieces: self.pieces.min(pieces) }
    }
}

/// The method by which rotation removes bytes from the start of a file: collapsing the range if the
/// file system supports that, or else punching a hole; see fallocate(2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Method {
    pub(crate) collapse: bool,
    /// Alignment in bytes that the file system requires for a range that is removed from a file.
    pub(crate) align: u64,
}

impl Method {
    /// Probes the file system of `directory`. Returns `None` if it can neither collapse ranges nor
    /// punch holes, or lacks extended attributes.
    ///
    /// A full disk cannot be probed, but must not keep the agent from starting. The result is then
    /// hole punching, which every supported file system has.
    pub fn probe(directory: impl AsFd) -> io::Result<Option<Method>> {
        match Self::probe_with_file(&directory) {
            Err(error) if is_out_of_space(&error) => {
                let directory = File::from(directory.as_fd().try_clone_to_owned()?);
                Ok(Some(Method { collapse: false, align: block_size(&directory)? }))
            }
            result => result,
        }
    }

    fn probe_with_file(directory: impl AsFd) -> io::Result<Option<Method>> {
        let name = ".mezzo-probe";
        let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_TRUNC | OFlag::O_NOFOLLOW;
        // Without root, setting an extended attribute needs write permission.
        let mode = Mode::S_IRUSR | Mode::S_IWUSR;
        let file = openat(&directory, name, flags | OFlag::O_CLOEXEC, mode)?;
        unlinkat(&directory, name, UnlinkatFlags::NoRemoveDir)?;
        let file = File::from(file);

        if let Err(error) = set_xattr(&file, &xattr_name(ATTRIBUTE), b"0 0") {
            return if is_out_of_space(&error) { Err(error) } else { Ok(None) };
        }

        let block = block_size(&file)?;
        // Find the alignment that collapsing a range needs, by trying 1, 2, 4, … 256 blocks. Some
        // file systems allocate and collapse only whole clusters of blocks.
        for align in (0..9).map(|shift| block << shift) {
            file.set_len(0)?;
            file.write_all_at(&vec![b'x'; usize::try_from(align).unwrap_or(0)], 0)?;
            file.write_all_at(b"rest", align)?;
            if collapse(&file, 0, align).is_ok() {
                return Ok(Some(Method { collapse: true, align }));
            }
        }

        let can_punch = punch_hole(&file, 0, block).is_ok();
        Ok(can_punch.then_some(Method { collapse: false, align: block }))
    }
}

/// Returns the block size of the file system that holds `file`, in bytes.
fn block_size(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.blksize().max(512))
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The part of a task's output that can still be read. Each field is a position: a number of bytes
/// from the task's first write, regardless of rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Position of the oldest byte that rotation has not deleted.
    pub oldest: u64,
    /// Position of the first byte that has not been rotated yet.
    pub unrotated: u64,
    /// Position just after the newest byte.
    pub end: u64,
}

/// An output file with its rotated files.
#[derive(Debug)]
pub struct Log {
    directory: OwnedFd,
    file: File,
    name: String,
    lock: Arc<LogLock>,
}

/// A rotated file, such as `stdout.1`, with the values of its extended attribute.
#[derive(Debug)]
struct RotatedFile {
    file: File,
    /// Position of this file's first byte in the task's whole output.
    start: u64,
    length: u64,
    /// Number of bytes that earlier rotations had cut from the start of the output file
    /// (`FALLOC_FL_COLLAPSE_RANGE`) when this rotated file was created.
    collapsed: u64,
}

impl RotatedFile {
    fn end(&self) -> u64 {
        self.start.saturating_add(self.length)
    }

    /// Returns the offset that this data had in the output file, before it was rotated out.
    fn offset(&self) -> u64 {
        self.start.saturating_sub(self.collapsed)
    }
}

/// The location of one byte of output.
#[derive(Debug)]
struct ByteLocation {
    /// The rotated file that contains the byte, or `None` if the byte is still in the current
    /// output file.
    piece: Option<RotatedFile>,
    position: u64,
    /// Offset of the byte within the file that contains it.
    offset: u64,
    /// Number of bytes from this byte to the end of its rotated file; `u64::MAX` in the current
    /// output file.
    bytes_left: u64,
}

impl ByteLocation {
    fn file<'a>(&'a self, log: &'a Log) -> &'a File {
        self.piece.as_ref().map_or(&log.file, |piece| &piece.file)
    }
}

/// The location of the first byte of output that has not been copied to a rotated file yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Head {
    /// Position of the first unrotated byte in the task's whole output.
    position: u64,
    /// Offset of the first unrotated byte in the current output file.
    offset: u64,
}

impl Head {
    fn collapsed(self) -> u64 {
        self.position.saturating_sub(self.offset)
    }
}

impl Log {
    /// Opens the output file `name` in the sandbox `directory` for rotation. Verifies that the
    /// agent created the file: by `inode` if known, otherwise by owner and link count.
    pub fn open(
        directory: OwnedFd,
        name: &str,
        inode: Option<u64>,
        locks: LogLocks,
    ) -> io::Result<Log> {
        // Check the file before opening it. Opening a named pipe waits for the pipe's lock even
        // with `O_NONBLOCK`, and a task can hold that lock forever.
        let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let path_file = File::from(openat(&directory, name, flags, Mode::empty())?);
        let metadata = path_file.metadata()?;

        // The task may have replaced the file with a hard link to another user's file.
        let is_original = match inode {
            Some(inode) => metadata.ino() == inode,
            None => {
                let owner = nix::sys::stat::fstat(&directory)?.st_uid;
                metadata.nlink() == 1 && metadata.uid() == owner
            }
        };
        if !metadata.is_file() || !is_original {
            return Err(io::Error::other(format!(
                "the log file '{name}' was replaced; it is not the file that the agent created"
            )));
        }

        // Reopen the same file, even if the path has changed.
        let proc_path = format!("/proc/self/fd/{}", path_file.as_raw_fd());
        let flags = OFlag::O_RDWR | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let file = File::from(open(proc_path.as_str(), flags, Mode::empty())?);
        Ok(Log { directory, file, name: name.to_owned(), lock: locks.for_inode(metadata.ino()) })
    }

    /// Wraps an already opened output file for reading. Repairs the rotated files if necessary,
    /// because a restarted agent serves readers before it [recovers](Self::recover) the logs.
    pub fn reader(directory: OwnedFd, file: File, name: &str, locks: LogLocks) -> io::Result<Log> {
        let inode = file.metadata()?.ino();
        let log = Log { directory, file, name: name.to_owned(), lock: locks.for_inode(inode) };

        if let Ok(Some(_)) = log.open_piece(&log.draft_name()) {
            let _guard = log.lock().write();
            // Leave the draft of a running rotation alone.
            if let Some(_turn) = log.lock.rewriting.try_lock()
                && let Err(error) = log.repair_pieces()
            {
                tracing::debug!(name, %error, "could not repair the rotated files of a log");
            }
        }
        Ok(log)
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Returns the times of the sandbox's output so far.
    pub fn times(&self) -> io::Result<Times> {
        Times::open(&self.directory)
    }

    /// Returns whether a rotation has ever begun. If not, there is nothing to
    /// [recover](Self::recover).
    pub(crate) fn has_begun_rotation(&self) -> io::Result<bool> {
        Ok(self.exists(&self.draft_name())? || self.exists(&self.piece_name(1))?)
    }

    /// Finishes or undoes a rotation that a crash interrupted.
    pub fn recover(&self, method: Method) -> io::Result<()> {
        let _guard = self.lock().write();
        self.repair_pieces()?;

        if method.collapse
            && let Some(newest) = self.newest()?
            && newest.length > 0
            && first_data(&self.file, newest.offset())?
                >= newest.offset().saturating_add(newest.length)
            && self.file.metadata()?.len() > newest.offset().saturating_add(newest.length)
        {
            collapse(&self.file, newest.offset(), newest.length)?;
        }
        Ok(())
    }

    /// Makes the draft the newest rotated file, or drops it. The caller holds the write lock.
    fn repair_pieces(&self) -> io::Result<()> {
        // The rotated files need repair only if a crash left the draft behind. The draft is the
        // temporary file that a rotation renames to `.1`.
        if self.exists(&self.draft_name())? {
            if let Some(draft) = self.open_piece(&self.draft_name())?
                && first_data(&self.file, draft.offset())?
                    >= draft.offset().saturating_add(draft.length)
            {
                self.shift_pieces()?;
                self.rename(&self.draft_name(), &self.piece_name(1))?;
            }
            self.close_gaps()?;
            // Remove the temporary file (the draft) last. It marks an unfinished rotation, so the
            // repair is repeated if the agent crashes before this point.
            self.remove(&self.draft_name())?;
        }
        Ok(())
    }

    /// Returns whether the file exceeds its size limit. Reports no I/O errors: if the file is long
    /// enough but its unrotated part cannot be measured, returns `true`, so that the rotation runs
    /// and reports the error.
    pub fn exceeds_limit(&self, limits: LogLimits) -> bool {
        let limits = limits.lowered_for(&self.file);
        // Check the file's length first, because that is cheap. The data that has not been rotated
        // yet cannot be longer than the file.
        let length = self.file.metadata().map_or(0, |metadata| metadata.len());
        length > limits.max_bytes
            && self
                .head()
                .map_or(true, |head| length.saturating_sub(head.offset) > limits.max_bytes)
    }

    /// Rotates until the file is within its size limit, and returns the number of rotations. Blocks
    /// while copying.
    ///
    /// Fails with `UnexpectedEof` if the task removed data while it was being copied. The copy is
    /// then discarded.
    pub(crate) fn rotate(&self, limits: LogLimits, method: Method) -> io::Result<u32> {
        let limits = limits.lowered_for(&self.file);
        let mut rotations = 0;
        // Limit the number of rotations, so that a task that writes faster than the agent copies
        // cannot starve other files.
        while rotations < limits.pieces && self.rotate_once(limits, method)? {
            rotations += 1;
        }
        Ok(rotations)
    }

    fn rotate_once(&self, limits: LogLimits, method: Method) -> io::Result<bool> {
        let _turn = self.lock.rewriting.lock();
        let metadata = self.file.metadata()?;
        // Do not rotate a file that the task has deleted, so that its content does not reappear in
        // rotated files.
        if metadata.nlink() == 0 {
            return Ok(false);
        }

        let head = self.head()?;
        let unrotated_bytes = metadata.len().saturating_sub(head.offset);
        if unrotated_bytes <= limits.max_bytes {
            return Ok(false);
        }

        let limit = head.offset.saturating_add(limits.max_bytes.max(method.align));
        // Find the end of the range to rotate. It normally ends at the size limit. If that offset
        // is inside a hole of a sparse file, include the whole hole, because a hole takes no disk
        // space.
        let range_end = first_data(&self.file, limit)?.max(limit);
        // Leave at least one byte in the output file. Otherwise the hole that rotation punches at
        // the start of the file could not be distinguished from the end of the file.
        let max_length = range_end.saturating_sub(head.offset).min(unrotated_bytes - 1);
        let length = max_length - max_length % method.align;
        if length == 0 {
            return Ok(false);
        }

        // Delete old rotated files first, to make room on a full disk. Readers need `.1` for their
        // positions.
        for number in limits.pieces.max(2)..=PIECES_MAX {
            self.remove(&self.piece_name(number))?;
        }
        self.remove(&self.draft_name())?;
        let copied = self.write_draft(head, length, &metadata)?;

        let _guard = self.lock().write();
        let draft = self.draft_name();
        let end = head.offset.saturating_add(length);
        // The task may have truncated the file meanwhile, or moved its data behind `end` by
        // inserting a hole.
        if self.file.metadata()?.len() <= end
            || total_length(&data_ranges(&self.file, head.offset..end)?) < copied
        {
            self.remove(&draft)?;
            return Err(data_removed_error());
        }

        self.shift_pieces()?;
        punch_hole(&self.file, head.offset, length)?;
        self.rename(&draft, &self.piece_name(1))?;
        if method.collapse {
            collapse(&self.file, head.offset, length)?;
        }
        if limits.pieces == 1 {
            self.remove(&self.piece_name(2))?;
        }
        Ok(true)
    }

    /// Copies the oldest `length` unrotated bytes to a temporary file (the draft), and syncs that
    /// file. The rotation later renames the draft to `.1`. Returns the number of copied bytes,
    /// without holes.
    fn write_draft(
        &self,
        head: Head,
        length: u64,
        original: &std::fs::Metadata,
    ) -> io::Result<u64> {
        let draft = create_uncounted(self.directory.as_fd(), &self.draft_name())?;
        let copied = self.fill_draft(&draft, head, length, original);
        if copied.is_err() {
            self.remove(&self.draft_name())?;
        }
        copied
    }

    fn fill_draft(
        &self,
        mut draft: &File,
        head: Head,
        length: u64,
        original: &std::fs::Metadata,
    ) -> io::Result<u64> {
        fchown(draft, Some(original.uid()), Some(original.gid()))?;

        let end = head.offset.saturating_add(length);
        // Find all data before reading any. In space that a task has only preallocated, ext4 and
        // XFS report cached pages as data. The read-ahead of this copy would otherwise keep turning
        // the next part of such a hole into data.
        let ranges = data_ranges(&self.file, head.offset..end)?;
        for &Range { start: from, end: to } in &ranges {
            (&self.file).seek(SeekFrom::Start(from))?;
            draft.seek(SeekFrom::Start(from.saturating_sub(head.offset)))?;
            // `io::copy` copies inside the kernel, and shares blocks if the file system supports
            // that.
            let copied = io::copy(&mut (&self.file).take(to - from), &mut draft)?;
            if copied < to - from {
                return Err(data_removed_error());
            }
        }

        draft.set_len(length)?;
        set_xattr(
            draft,
            &xattr_name(ATTRIBUTE),
            attribute(head.position, head.collapsed()).as_bytes(),
        )?;
        draft.sync_all()?;
        Ok(total_length(&ranges))
    }

    /// Frees the suffix `.1` for a new rotated file, by renaming `.1` to `.2`, `.2` to `.3` and so
    /// on, up to the first unused suffix.
    fn shift_pieces(&self) -> io::Result<()> {
        let mut free_suffix = 1;
        while free_suffix < PIECES_MAX && self.exists(&self.piece_name(free_suffix))? {
            free_suffix += 1;
        }
        self.remove(&self.piece_name(free_suffix))?;
        for number in (1..free_suffix).rev() {
            self.rename(&self.piece_name(number), &self.piece_name(number + 1))?;
        }
        Ok(())
    }

    /// Renumbers the rotated files consecutively from 1, because a crash may have left a gap.
    fn close_gaps(&self) -> io::Result<()> {
        let mut next = 1;
        for number in 1..=PIECES_MAX {
            if self.exists(&self.piece_name(number))? {
                if number > next {
                    self.rename(&self.piece_name(number), &self.piece_name(next))?;
                }
                next += 1;
            }
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        rename_uncounted(self.directory.as_fd(), from, to)
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
        match nix::sys::stat::fstatat(&self.directory, name, flags) {
            Ok(_) => Ok(true),
            Err(Errno::ENOENT) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Removes the file `name`. If the task has created a directory with that name, renames the
    /// directory instead, because it may be huge.
    fn remove(&self, name: &str) -> io::Result<()> {
        match unlinkat(&self.directory, name, UnlinkatFlags::NoRemoveDir) {
            Ok(()) | Err(Errno::ENOENT) => Ok(()),
            Err(Errno::EISDIR) => {
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
                let new_name = format!("{name}.{}", now.unwrap_or_default().as_nanos());
                self.rename(name, &new_name)
            }
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns the byte range of the task's whole output that can be read now.
    pub fn span(&self) -> io::Result<Span> {
        let _guard = self.lock().read();
        let head = self.head()?;
        let oldest = self.pieces()?.pop().map_or(head.position, |oldest| oldest.start);
        let unrotated_bytes = self.file.metadata()?.len().saturating_sub(head.offset);
        Ok(Span {
            oldest: oldest.min(head.position),
            unrotated: head.position,
            end: head.position.saturating_add(unrotated_bytes),
        })
    }

    /// Reads up to `max` bytes at `position`, which counts bytes from the task's first write. If
    /// rotation has deleted that byte, reads from the oldest remaining byte. Returns the position
    /// that was used and the data, which is empty at the end of the output.
    pub fn read(&self, position: u64, max: usize) -> io::Result<(u64, Bytes)> {
        let _guard = self.lock().read();
        let head = self.head()?;
        let location = self.find(head, position)?;

        let mut buffer =
            vec![0; max.min(usize::try_from(location.bytes_left).unwrap_or(usize::MAX))];
        let length = location.file(self).read_at(&mut buffer, location.offset)?;
        buffer.truncate(length);

        if length == 0 && location.piece.is_none() {
            // Limit the returned position to the end of the output. A reader can be beyond the end
            // if the task has truncated its file.
            let unrotated_bytes = self.file.metadata()?.len().saturating_sub(head.offset);
            let end = head.position.saturating_add(unrotated_bytes);
            return Ok((location.position.min(end), Bytes::new()));
        }
        Ok((location.position, Bytes::from(buffer)))
    }

    /// Returns the position of the first written byte at or after `position` in the task's output.
    /// Skips the holes of a sparse file, because a task can make its file terabytes long without
    /// writing anything.
    pub fn next_written(&self, position: u64) -> io::Result<u64> {
        let _guard = self.lock().read();
        let location = self.find(self.head()?, position)?;
        let hole_bytes =
            first_data(location.file(self), location.offset)?.saturating_sub(location.offset);
        Ok(location.position.saturating_add(hole_bytes))
    }

    /// Finds the file and the offset of the byte at `position` in the task's whole output. If
    /// rotation has deleted that byte, finds the oldest remaining byte.
    fn find(&self, head: Head, position: u64) -> io::Result<ByteLocation> {
        let mut piece = None;
        if position < head.position {
            // Take the oldest rotated file that ends after `position`. It contains the requested
            // byte or, if that byte was deleted, the oldest remaining byte.
            piece = self.pieces()?.into_iter().take_while(|piece| piece.end() > position).last();
        }

        Ok(match piece {
            Some(piece) => {
                let position = position.max(piece.start);
                let offset = position - piece.start;
                let bytes_left = piece.end() - position;
                ByteLocation { piece: Some(piece), position, offset, bytes_left }
            }
            None => {
                let position = position.max(head.position);
                let offset = head.offset.saturating_add(position - head.position);
                ByteLocation { piece: None, position, offset, bytes_left: u64::MAX }
            }
        })
    }

    fn head(&self) -> io::Result<Head> {
        let Some(newest) = self.newest()? else { return Ok(Head { position: 0, offset: 0 }) };
        let offset = newest.offset();
        let rotated_end = offset.saturating_add(newest.length);
        // Check whether the range that was rotated last is still a hole in the output file. That is
        // the case if the file system cannot collapse (cut out) the range, or has not done so yet.
        let punched = first_data(&self.file, offset)? >= rotated_end;
        Ok(Head { position: newest.end(), offset: if punched { rotated_end } else { offset } })
    }

    fn newest(&self) -> io::Result<Option<RotatedFile>> {
        self.open_piece(&self.piece_name(1))
    }

    /// Returns the rotated files, newest first, up to the empty file that marks a
    /// [trim](Self::trim).
    fn pieces(&self) -> io::Result<Vec<RotatedFile>> {
        let mut pieces = Vec::new();
        for number in 1..=PIECES_MAX {
            let piece = self.open_piece(&self.piece_name(number))?;
            let Some(piece) = piece.filter(|piece| piece.length > 0) else { break };
            pieces.push(piece);
        }
        Ok(pieces)
    }

    /// Opens a rotated file. Returns `None` if the file is missing or was not created by rotation.
    fn open_piece(&self, name: &str) -> io::Result<Option<RotatedFile>> {
        let Ok(file) = open_file(&self.directory, name, Links::Never) else { return Ok(None) };
        let Some(value) = get_xattr(&file, &xattr_name(ATTRIBUTE))? else { return Ok(None) };
        let Some((start, collapsed)) = parse_attribute(&value) else { return Ok(None) };
        let length = file.metadata()?.len();
        Ok(Some(RotatedFile { file, start, length, collapsed }))
    }

    fn lock(&self) -> &RwLock<()> {
        &self.lock.offsets
    }

    fn piece_name(&self, number: u32) -> String {
        piece_name(&self.name, number)
    }

    fn draft_name(&self) -> String {
        draft_name(&self.name)
    }
}

/// Returns the name of a rotated file of `output`.
pub(crate) fn piece_name(output: &str, number: u32) -> String {
    format!("{output}.{number}")
}

/// Returns the name of the temporary file that a rotation of `output` writes.
pub(crate) fn draft_name(output: &str) -> String {
    format!(".{output}.rotating")
}

/// Returns the offset of the first data byte at or after `offset`, or the file's length if no data
/// follows.
pub fn first_data(file: &File, offset: u64) -> io::Result<u64> {
    seek(file, offset, Whence::SeekData)
}

/// Returns the offset of the first hole at or after `offset`. The end of the file counts as a hole.
fn first_hole(file: &File, offset: u64) -> io::Result<u64> {
    seek(file, offset, Whence::SeekHole)
}

/// Returns the parts of `range` that are not holes. Fails if the file ends before `range` does.
fn data_ranges(file: &File, range: Range<u64>) -> io::Result<Vec<Range<u64>>> {
    let mut ranges = Vec::new();
    let mut from = first_data(file, range.start)?;
    while from < range.end {
        let to = first_hole(file, from)?.min(range.end);
        if to <= from {
            return Err(data_removed_error());
        }
        ranges.push(from..to);
        from = first_data(file, to)?;
    }
    Ok(ranges)
}

fn total_length(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

fn data_removed_error() -> io::Error {
    let message = "the task removed data from the log file while it was being rotated";
    io::Error::new(io::ErrorKind::UnexpectedEof, message)
}

fn seek(file: &File, offset: u64, whence: Whence) -> io::Result<u64> {
    let from = i64::try_from(offset).map_err(io::Error::other)?;
    match lseek(file, from, whence) {
        Ok(found) => Ok(u64::try_from(found).unwrap_or(0)),
        Err(Errno::ENXIO) => Ok(file.metadata()?.len()),
        Err(errno) => Err(errno.into()),
    }
}

fn attribute(start: u64, collapsed: u64) -> String {
    format!("{start} {collapsed}")
}

fn parse_attribute(value: &[u8]) -> Option<(u64, u64)> {
    let (start, collapsed) = std::str::from_utf8(value).ok()?.split_once(' ')?;
    Some((start.parse().ok()?, collapsed.parse().ok()?))
}

fn punch_hole(file: &File, offset: u64, length: u64) -> io::Result<()> {
    let flags = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    fallocate_range(file, flags, offset, length)
}

fn collapse(file: &File, offset: u64, length: u64) -> io::Result<()> {
    fallocate_range(file, FallocateFlags::FALLOC_FL_COLLAPSE_RANGE, offset, length)
}

fn fallocate_range(file: &File, flags: FallocateFlags, offset: u64, length: u64) -> io::Result<()> {
    let offset = i64::try_from(offset).map_err(io::Error::other)?;
    let length = i64::try_from(length).map_err(io::Error::other)?;
    Ok(fallocate(file, flags, offset, length)?)
}

#[cfg(test)]
mod tests;
