//! Reads a task's stdout and stderr as one log, in pages that are filtered by time and pattern.
//!
//! A line has the time of its last byte. A page names the range that is left, so the agent keeps no
//! state between pages.

mod pattern;
mod scanner;
#[cfg(test)]
mod tests;

use std::io;

use mezzo_proto::v1::agent::{LogChunk, LogPage, LogPosition, LogRequest};

pub use self::pattern::{LinePattern, PatternError};
use self::scanner::Scanner;
use super::log::Log;

/// Size at which a page takes no further chunk; well below gRPC's usual limit of 4 MiB.
const PAGE_BYTES_MAX: usize = 1 << 20;
/// Memory of a chunk without its text.
const CHUNK_OVERHEAD_BYTES: usize = 64;
/// Amount of output that is searched for one page, so that a search soon frees its thread.
const SEARCHED_BYTES_MAX: u64 = 8 << 20;

/// Returns one page of `logs`: stdout and stderr, unless they are skipped. Blocks.
pub fn read_page(
    logs: &[Option<Log>; 2],
    request: &LogRequest,
    pattern: &LinePattern,
) -> io::Result<LogPage> {
    let mut scanners = Vec::new();
    for (stream, log) in logs.iter().enumerate() {
        if let Some(log) = log {
            scanners.push(Scanner::new(log, stream, request)?);
        }
    }

    // Open the times after measuring the logs, so that they cover all output in the range.
    let times = logs.iter().flatten().next().map(Log::times).transpose()?.unwrap_or_default();
    for scanner in &mut scanners {
        scanner.skip_older(&times, request.since_unix_ms)?;
    }

    let mut page = LogPage::default();
    let mut free_bytes = match request.page_bytes {
        0 => PAGE_BYTES_MAX,
        bytes => PAGE_BYTES_MAX.min(bytes as usize),
    };
    let mut searched_bytes = 0;
    while free_bytes > 0 && searched_bytes < SEARCHED_BYTES_MAX {
        if let Some(scanner) = scanners.iter_mut().find(|scanner| scanner.needs_input()) {
            searched_bytes += scanner.fill(&times)?;
            continue;
        }

        let ready = scanners.iter_mut().filter(|scanner| scanner.order().is_some());
        let next = if request.backward {
            ready.max_by_key(|scanner| scanner.order())
        } else {
            ready.min_by_key(|scanner| scanner.order())
        };
        let Some(chunk) = next.and_then(|scanner| scanner.take(&times)) else { break };

        let text = pattern.matching_lines(chunk.text);
        if !text.is_empty() {
            free_bytes = free_bytes.saturating_sub(text.len() + CHUNK_OVERHEAD_BYTES);
            page.chunks.push(LogChunk { text, ..chunk });
        }
    }

    for scanner in scanners {
        scanner.finish(&mut page);
    }
    Ok(page)
}

/// Returns the field for a stream, which is an index in [`OUTPUTS`](super::OUTPUTS).
fn field(position: &mut LogPosition, stream: usize) -> &mut u64 {
    if stream == 0 { &mut position.stdout } else { &mut position.stderr }
}
