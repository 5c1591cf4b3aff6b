//! Looks up when a byte of a task's output was written.
//!
//! `mezzo-init` writes the file, but the task can replace it. Any content gives some time within a
//! few reads, so a task can falsify only its own times.
//!
//! The file is `.log-times`, has at most 4 MiB, and uses the machine's clock with a precision of 1
//! ms. When it is full, older times are rounded down: to a second for one day, to a minute for two
//! weeks, to an hour for a year, and then to a day.
//!
//! - Lines get the last recorded time if the disk is full, or if the task appends them to `stdout`
//!   by the file's name.
//! - If a task truncates a stream, the earlier lines of both streams get the time of its next
//!   output.
//! - Writes to both streams that follow each other faster than init reads them may change places.
//! - After the clock was set back, a search may start at either occurrence of a time.

use std::cell::OnceCell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use mezzo_agent_launcher::{MARKS_MAX, Mark, TIMES_FILE};

use super::beneath::{SandboxPathError, open_file};
use crate::host::path_lookup::Links;

/// Number of marks in one read.
const BLOCK_MARKS: usize = 128;
const BLOCK_BYTES: usize = BLOCK_MARKS * size_of::<Mark>();

/// The times of the output that existed when the file was opened. All methods block.
#[derive(Default)]
pub struct Times {
    file: Option<File>,
    count: usize,
    blocks: Vec<OnceCell<Vec<Mark>>>,
}

/// A part of one stream that has one time.
#[derive(Clone, Debug)]
pub struct Period {
    /// `None` if the task has no times.
    pub unix_ms: Option<u64>,
    pub positions: Range<u64>,
    /// Orders the periods of both streams, even if the clock was set back.
    pub(super) number: usize,
}

pub(crate) fn times_name() -> String {
    TIMES_FILE.to_string_lossy().into_owned()
}

impl Times {
    /// Opens the times of a sandbox. They are empty unless their file is a regular file.
    pub(super) fn open(sandbox: impl AsFd) -> io::Result<Times> {
        let file = match open_file(sandbox, &times_name(), Links::Never) {
            Ok(file) => file,
            Err(SandboxPathError::Failed(error)) => return Err(error),
            Err(_) => return Ok(Times::default()),
        };

        let bytes = usize::try_from(file.metadata()?.len()).unwrap_or(usize::MAX);
        let count = (bytes / size_of::<Mark>()).min(MARKS_MAX);
        let blocks = vec![OnceCell::new(); count.div_ceil(BLOCK_MARKS)];
        Ok(Times { file: Some(file), count, blocks })
    }

    /// Returns the period that contains `position`. `stream` is an index in
    /// [`OUTPUTS`](super::OUTPUTS).
    pub fn period(&self, stream: usize, position: u64) -> Period {
        let number = self.partition_point(|mark| mark.positions[stream] <= position);
        let before = number.checked_sub(1).and_then(|index| self.mark(index));
        let after = self.mark(number);

        let start = before.map_or(0, |mark| mark.positions[stream]);
        let end = after.map_or(u64::MAX, |mark| mark.positions[stream]);
        // The agent's warnings precede the first mark, and get its time.
        Period { unix_ms: before.or(after).map(|mark| mark.unix_ms), positions: start..end, number }
    }

    /// Returns the first position that is not known to be older than `unix_ms`.
    pub(super) fn position_at(&self, stream: usize, unix_ms: u64) -> u64 {
        match self.partition_point(|mark| mark.unix_ms < unix_ms) {
            0 => 0,
            index => self.mark(index).map_or(u64::MAX, |mark| mark.positions[stream]),
        }
    }

    /// Returns an index at which `is_before` turns false, even if the marks are not sorted.
    fn partition_point(&self, is_before: impl Fn(&Mark) -> bool) -> usize {
        let mut range = 0..self.count;
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            if self.mark(middle).is_some_and(&is_before) {
                range.start = middle + 1;
            } else {
                range.end = middle;
            }
        }
        range.start
    }

    fn mark(&self, index: usize) -> Option<&Mark> {
        if index >= self.count {
            return None;
        }

        let file = self.file.as_ref()?;
        let number = index / BLOCK_MARKS;
        self.blocks[number].get_or_init(|| read_block(file, number)).get(index % BLOCK_MARKS)
    }
}

/// The result is short if the file has shrunk or cannot be read.
fn read_block(file: &File, number: usize) -> Vec<Mark> {
    let mut bytes = [0; BLOCK_BYTES];
    let length = file.read_at(&mut bytes, (number * BLOCK_BYTES) as u64).unwrap_or(0);

    let (words, _) = bytes[..length].as_chunks::<8>();
    let (marks, _) = words.as_chunks::<3>();
    let numbers = marks.iter().map(|words| words.map(u64::from_ne_bytes));
    numbers.map(|[unix_ms, positions @ ..]| Mark { unix_ms, positions }).collect()
}
