//! Lets the restore of a move skip the files that the prefill has already delivered.
//!
//! restic can skip files by their length and modification time, but a write through `mmap` may
//! change neither. Reading all files instead would keep the set down for long. So each file that
//! differs between the two snapshots first gets a wrong modification time.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

use mezzo_backups::Volume;
use mezzo_restic::{Change, Client, Overwrite};

use crate::mount::BLOCK_BYTES;

/// A file counts as sparse if its holes exceed its length divided by this number.
const HOLE_DIVISOR: u64 = 10;

/// Marks the files that have changed from `prefill_id` to `data_id`. Returns the test that the
/// restore needs; after any failure, that is the slow test.
pub fn mark_changes(client: &Client<'_>, prefill_id: &str, data_id: &str) -> Overwrite {
    let mut has_marked_all = true;
    let compared = client.diff(prefill_id, data_id, |change| has_marked_all &= mark(&change));

    if compared.is_ok() && has_marked_all { Overwrite::ByTime } else { Overwrite::ByContent }
}

/// Returns whether restic will notice the change.
fn mark(change: &Change) -> bool {
    let path = Path::new(&change.path);
    if change.modifier == "-" || !path.starts_with(Volume::PARENT) {
        return true;
    }

    // The real name is unknown, or the diff omits the files of a new directory.
    if change.path.contains(char::REPLACEMENT_CHARACTER) || change.modifier.contains('T') {
        return false;
    }
    match invalidate(path) {
        Ok(()) => true,
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

fn invalidate(path: &Path) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_file() {
        return Ok(());
    }

    // In an existing file, restic fills all holes, and keeps hard links that should be gone.
    let hole_bytes = metadata.len().saturating_sub(metadata.blocks() * BLOCK_BYTES);
    if metadata.nlink() > 1 || hole_bytes > metadata.len() / HOLE_DIVISOR {
        return fs::remove_file(path);
    }
    File::open(path)?.set_modified(SystemTime::now())
}
