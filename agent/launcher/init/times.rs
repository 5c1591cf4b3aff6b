//! Records when the command has written its output, in a file beside the log files.
//!
//! The first output creates the file. A failure costs only times, never output.

use core::mem::MaybeUninit;

use crate::mark::{MARKS_MAX, Mark, TIMES_FILE};
use crate::syscall;
use crate::thinning::Thinning;

/// Maximum number of marks per millisecond. A command that alternates between its streams would
/// otherwise double the writes.
const MARKS_PER_MS_MAX: u8 = 8;
/// Number of marks that are thinned at once, on the stack.
const BATCH_MARKS: usize = 64;
/// Smallest block of a file system.
const BLOCK_BYTES_MIN: u64 = 512;

pub struct Times {
    /// Negative until the file exists.
    file: i32,
    count: usize,
    /// The time of the last write, and the positions after it.
    current: Mark,
    /// Expected lengths of the log files.
    lengths: [u64; 2],
    was_stderr: bool,
    marks_in_ms: u8,
}

impl Times {
    pub const EMPTY: Times = Times {
        file: -1,
        count: 0,
        current: Mark { unix_ms: 0, positions: [0; 2] },
        lengths: [0; 2],
        was_stderr: false,
        marks_in_ms: 0,
    };

    /// Appends `bytes` to a log file, and returns the number of bytes that could not be written.
    pub fn write(&mut self, is_stderr: bool, bytes: &[u8]) -> usize {
        // The mark comes first, so that no reader sees output without its time.
        if self.needs_mark(is_stderr) {
            self.measure(is_stderr);
            if self.count == 0 {
                self.measure(!is_stderr);
            }
            self.append_mark();
        }

        let dropped = syscall::write(log_file(is_stderr), bytes);
        let written = (bytes.len() - dropped) as u64;
        self.current.positions[usize::from(is_stderr)] += written;
        self.lengths[usize::from(is_stderr)] += written;
        self.was_stderr = is_stderr;
        dropped
    }

    fn needs_mark(&mut self, is_stderr: bool) -> bool {
        let unix_ms = syscall::unix_ms();
        if unix_ms != self.current.unix_ms {
            self.current.unix_ms = unix_ms;
            self.marks_in_ms = 0;
            return true;
        }
        self.was_stderr && !is_stderr && self.marks_in_ms < MARKS_PER_MS_MAX
    }

    /// Accounts for the changes that the agent or the task has made to a log file. Rotation
    /// changes no positions. It removes whole blocks, and never empties the file.
    fn measure(&mut self, is_stderr: bool) {
        let Some(length) = syscall::length(log_file(is_stderr)) else { return };
        let expected = core::mem::replace(&mut self.lengths[usize::from(is_stderr)], length);
        let position = &mut self.current.positions[usize::from(is_stderr)];

        *position += length.saturating_sub(expected);
        let removed = expected.saturating_sub(length);
        if removed > 0 && (length == 0 || removed % BLOCK_BYTES_MIN != 0) {
            // The file was truncated, so its positions are used again.
            *position -= removed;
            self.truncate(0);
        }
    }

    fn append_mark(&mut self) {
        if self.file < 0 {
            self.file = syscall::create(TIMES_FILE);
        }
        if self.count == MARKS_MAX {
            self.thin();
        }

        self.count += syscall::write_marks(self.file, self.count, &[self.current]);
        self.marks_in_ms += 1;
    }

    /// Moves the marks that stay to the start of the file. A reader's binary search works meanwhile
    /// and after a kill, because ascending neighbours were neighbours before or will be afterwards.
    #[inline(never)]
    fn thin(&mut self) {
        let mut thinning = Thinning::new(self.current.unix_ms);
        let mut buffer = MaybeUninit::<[Mark; BATCH_MARKS]>::uninit();
        let mut count = 0;

        for start in (0..MARKS_MAX).step_by(BATCH_MARKS) {
            let batch = syscall::read_marks(self.file, start, &mut buffer);
            let mut kept = 0;
            for index in 0..batch.len() {
                let mark = batch[index];
                if thinning.keeps(mark.unix_ms)
                    && let Some(slot) = batch.get_mut(kept)
                {
                    *slot = mark;
                    kept += 1;
                }
            }
            count += syscall::write_marks(self.file, count, batch.get(..kept).unwrap_or_default());
        }
        self.truncate(count);
    }

    fn truncate(&mut self, count: usize) {
        syscall::truncate(self.file, count * size_of::<Mark>());
        self.count = count;
    }
}

fn log_file(is_stderr: bool) -> i32 {
    if is_stderr { 2 } else { 1 }
}
