//! The file in which a task leaves a small result for its framework.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use mezzo_types::{TERMINATION_MESSAGE_BYTES_MAX, TERMINATION_MESSAGE_FILE};

use super::beneath::open_beneath;

/// Returns the start of the message in `sandbox`, or `None` if it has no such regular file. Blocks.
pub(crate) fn read(sandbox: &Path) -> Option<Vec<u8>> {
    let file = open_beneath(File::open(sandbox).ok()?, TERMINATION_MESSAGE_FILE).ok()?;
    let mut message = Vec::new();
    file.take(TERMINATION_MESSAGE_BYTES_MAX as u64).read_to_end(&mut message).ok()?;
    Some(message)
}
