//! Cuts a range of one stream into chunks of lines that have the same time.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use mezzo_proto::v1::agent::{LogChunk, LogLoss, LogPage, LogRequest};

use super::field;
use crate::sandbox::log::{HOLE_BYTES_MIN, Log};
use crate::sandbox::times::{Period, Times};

/// Size of one read, and so the length at which a line is split.
const WINDOW_BYTES: u64 = 64 << 10;

pub(super) struct Scanner<'a> {
    log: &'a Log,
    stream: usize,
    is_backward: bool,
    /// The positions that rotation has not deleted.
    stored: Range<u64>,
    /// The positions that are left to take.
    rest: Range<u64>,
    /// The first lines of `rest`, or its last lines in a backward scan.
    buffer: Bytes,
    /// The period and the length of the next chunk. `None` if the buffer is empty.
    next: Option<(Period, usize)>,
    loss: LogLoss,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(log: &'a Log, stream: usize, request: &LogRequest) -> io::Result<Self> {
        let span = log.span()?;
        let [start, end] = [request.start, request.end].map(|it| Some(*field(&mut it?, stream)));
        let mut scanner = Scanner {
            log,
            stream,
            is_backward: request.backward,
            stored: span.oldest..span.end,
            rest: 0..0,
            buffer: Bytes::new(),
            next: None,
            loss: LogLoss { is_truncated: start.max(end) > Some(span.end), ..LogLoss::default() },
        };

        let start = if start > Some(span.end) { span.unrotated } else { start.unwrap_or(0) };
        if request.whole_lines {
            scanner.stored.end = scanner.line_start(span.end)?;
        }
        scanner.rest = start..end.unwrap_or(scanner.stored.end).min(span.end).max(start);
        Ok(scanner)
    }

    /// Removes the lines before `unix_ms` from the range.
    pub(super) fn skip_older(&mut self, times: &Times, unix_ms: u64) -> io::Result<()> {
        let position = times.position_at(self.stream, unix_ms);
        if position >= self.rest.end {
            self.rest.start = self.rest.end;
        } else if position > self.rest.start {
            self.rest.start = self.line_start(position)?.max(self.rest.start);
        }
        Ok(())
    }

    pub(super) fn needs_input(&self) -> bool {
        self.buffer.is_empty() && !self.rest.is_empty()
    }

    /// Reads the next lines, or skips missing output. Returns the cost, as a number of bytes.
    pub(super) fn fill(&mut self, times: &Times) -> io::Result<u64> {
        let gap_bytes = if self.is_backward { self.gap_at_end()? } else { self.gap_at_start()? };
        let Range { start, end } = self.rest;
        let window = if self.is_backward {
            end.saturating_sub(WINDOW_BYTES).max(start).max(self.stored.start)..end
        } else {
            start..start.saturating_add(WINDOW_BYTES).min(end)
        };

        if gap_bytes > 0 {
            self.skip(gap_bytes.min(end - start));
        } else if let Some(text) = self.read(window.clone())? {
            let is_cut = window != (start.max(self.stored.start)..end);
            self.buffer = if is_cut { self.without_cut_line(text) } else { text };
            self.find_next(times);
        } else {
            self.skip(window.end - window.start);
        }
        Ok(WINDOW_BYTES)
    }

    /// Returns the place of the next chunk among the chunks of both streams.
    pub(super) fn order(&self) -> Option<(usize, usize)> {
        self.next.as_ref().map(|(period, _)| (period.number, self.stream))
    }

    pub(super) fn take(&mut self, times: &Times) -> Option<LogChunk> {
        let (period, length) = self.next.take()?;
        let text = if self.is_backward {
            self.buffer.split_off(self.buffer.len() - length)
        } else {
            self.buffer.split_to(length)
        };

        self.advance(length as u64);
        self.find_next(times);
        Some(LogChunk { unix_ms: period.unix_ms, is_stderr: self.stream == 1, text })
    }

    /// Writes the stream's positions and losses to `page`.
    pub(super) fn finish(self, page: &mut LogPage) {
        *field(page.start.get_or_insert_default(), self.stream) = self.rest.start;
        *field(page.end.get_or_insert_default(), self.stream) = self.rest.end;
        *field(page.newest.get_or_insert_default(), self.stream) = self.stored.end;
        let loss = if self.stream == 0 { &mut page.stdout_loss } else { &mut page.stderr_loss };
        *loss = Some(self.loss);
    }

    fn find_next(&mut self, times: &Times) {
        let text = &self.buffer[..];
        if text.is_empty() {
            return;
        }

        let size = text.len() as u64;
        let start = if self.is_backward { self.rest.end - size } else { self.rest.start };
        let lines_before = |position: u64| {
            last_line_end(&text[..position.saturating_sub(start).min(size) as usize])
        };

        self.next = Some(if self.is_backward {
            let period = times.period(self.stream, self.rest.end - 1);
            let older = lines_before(period.positions.start).unwrap_or(0);
            (period, text.len() - older)
        } else {
            let first = first_line_end(text).unwrap_or(text.len());
            let period = times.period(self.stream, start + first as u64 - 1);
            let length = lines_before(period.positions.end).unwrap_or(first);
            (period, length)
        });
    }

    /// Removes the line that continues outside of a window, unless it fills the window.
    fn without_cut_line(&self, text: Bytes) -> Bytes {
        if self.is_backward {
            text.slice(first_line_end(&text).filter(|end| *end < text.len()).unwrap_or(0)..)
        } else {
            text.slice(..last_line_end(&text).unwrap_or(text.len()))
        }
    }

    /// Returns the start of the line that has `position`, or `position` in an overlong line.
    fn line_start(&self, position: u64) -> io::Result<u64> {
        let start = position.saturating_sub(WINDOW_BYTES).max(self.stored.start).min(position);
        Ok(match self.read(start..position)?.and_then(|text| last_line_end(&text)) {
            Some(end) => start + end as u64,
            None if start == self.stored.start => start,
            None => position,
        })
    }

    /// Returns the length of the deleted output or the large hole with which the range starts.
    fn gap_at_start(&self) -> io::Result<u64> {
        let start = self.rest.start;
        if start < self.stored.start {
            return Ok(self.stored.start - start);
        }

        let hole_bytes = self.log.next_written(start)?.saturating_sub(start);
        Ok(if hole_bytes >= HOLE_BYTES_MIN { hole_bytes } else { 0 })
    }

    /// Like [`Self::gap_at_start`]. The kernel seeks only forward, so this is a binary search.
    fn gap_at_end(&self) -> io::Result<u64> {
        let end = self.rest.end;
        if end <= self.stored.start {
            return Ok(end);
        }
        if end < HOLE_BYTES_MIN || self.log.next_written(end - HOLE_BYTES_MIN)? < end {
            return Ok(0);
        }

        let mut candidates = 0..end;
        while !candidates.is_empty() {
            let middle = candidates.start.midpoint(candidates.end);
            if self.log.next_written(middle)? < end {
                candidates.start = middle + 1;
            } else {
                candidates.end = middle;
            }
        }
        Ok(end - candidates.start)
    }

    /// Returns `None` if a part of the window has been deleted meanwhile.
    fn read(&self, mut window: Range<u64>) -> io::Result<Option<Bytes>> {
        let mut text = Vec::new();
        // A single read stops at the end of a rotated file.
        while !window.is_empty() {
            let (start, data) =
                self.log.read(window.start, (window.end - window.start) as usize)?;
            if start != window.start || data.is_empty() {
                return Ok(None);
            }
            window.start += data.len() as u64;
            text.extend_from_slice(&data);
        }
        Ok(Some(text.into()))
    }

    fn skip(&mut self, bytes: u64) {
        self.loss.deleted_bytes += bytes;
        self.advance(bytes);
    }

    fn advance(&mut self, bytes: u64) {
        if self.is_backward {
            self.rest.end -= bytes;
        } else {
            self.rest.start += bytes;
        }
    }
}

fn first_line_end(text: &[u8]) -> Option<usize> {
    text.iter().position(|byte| *byte == b'\n').map(|index| index + 1)
}

fn last_line_end(text: &[u8]) -> Option<usize> {
    text.iter().rposition(|byte| *byte == b'\n').map(|index| index + 1)
}
