//! The trace of a run, with one line per event.
//!
//! Lines are hashed as they are added, so two runs can be compared without storing them. The last
//! lines are kept for failure reports; the full trace is only kept on request.

use std::collections::VecDeque;
use std::fmt::{Arguments, Write as _};

/// Lines shown with a failure.
pub const TAIL: usize = 120;

/// The hash and the retained lines of a trace.
#[derive(Debug)]
pub struct Trace {
    hash: u64,
    lines: u64,
    tail: VecDeque<String>,
    full_text: Option<String>,
}

/// The offset basis of the 64-bit FNV-1a hash.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

impl Trace {
    pub(crate) fn new(keep_all: bool) -> Self {
        let full_text = keep_all.then(String::new);
        Trace { hash: FNV_OFFSET, lines: 0, tail: VecDeque::with_capacity(TAIL), full_text }
    }

    /// Adds a line: virtual time in seconds, then `message`.
    pub(crate) fn push_line(&mut self, now_ns: u64, message: Arguments<'_>) {
        let mut line =
            if self.tail.len() == TAIL { self.tail.pop_front() } else { None }.unwrap_or_default();
        line.clear();
        let seconds = now_ns / 1_000_000_000;
        let micros = now_ns / 1000 % 1_000_000;
        // Writing to a string does not fail.
        let _ = write!(line, "{seconds:>5}.{micros:06} {message}");

        for byte in line.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
        }
        self.lines += 1;

        if let Some(full_text) = &mut self.full_text {
            full_text.push_str(&line);
            full_text.push('\n');
        }
        self.tail.push_back(line);
    }

    /// Returns the hash of all lines so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the number of lines so far.
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// The last lines, oldest first.
    pub fn tail(&self) -> impl Iterator<Item = &str> {
        self.tail.iter().map(String::as_str)
    }

    /// Returns the full trace, or `None` if the run did not keep it.
    pub fn full_text(&self) -> Option<&str> {
        self.full_text.as_deref()
    }
}
