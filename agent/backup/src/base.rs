//! Finds the files whose timestamps restic must not trust.
//!
//! restic skips a file whose timestamps are as in the parent snapshot. But a write through `mmap`
//! changes the timestamps only if it hits a clean page. Further writes to that page leave no trace
//! until the kernel has written the page back.
//!
//! A live pass therefore begins with a sync, which makes all pages clean. If the pass then finds a
//! `ctime` from before the sync, the file has no dirty page, and any later write will show. The
//! *base* is the live pass without all other files, and only a base is ever used as a parent.

use std::collections::BTreeSet;
use std::time::Instant;

use jiff::{SignedDuration, Timestamp};
use mezzo_backups::StepError;
use mezzo_restic::Client;

use crate::mount::Mount;

/// File systems round timestamps down, by up to a second.
const TIMESTAMP_ERROR: SignedDuration = SignedDuration::from_secs(2);
/// restic compares each entry with each pattern.
const PATTERNS_MAX: usize = 500;
/// Number of components in the path of a volume.
const VOLUME_DEPTH: usize = 2;

/// The moment before a sync of all volumes.
pub struct SyncPoint {
    wall: Timestamp,
    monotonic: Instant,
}

impl SyncPoint {
    /// Syncs the volumes. Returns `None` if that does not make their timestamps reliable.
    pub fn create(mounts: &[Mount]) -> Result<Option<SyncPoint>, StepError> {
        if !mounts.iter().all(Mount::has_reliable_timestamps) {
            return Ok(None);
        }

        let point = SyncPoint { wall: Timestamp::now(), monotonic: Instant::now() };
        for mount in mounts {
            mount.sync()?;
        }
        Ok(Some(point))
    }

    /// Makes the base of a live pass that began after this point. Returns restic's id of the base.
    pub fn derive_base(
        &self,
        client: &Client<'_>,
        live_id: &str,
    ) -> Result<Option<String>, StepError> {
        let threshold = self.threshold();
        let mut recent = Patterns::default();
        client.list_nodes(live_id, |node| {
            if node.kind == "file" && node.ctime >= threshold {
                recent.insert(&node.path);
            }
        })?;

        if recent.patterns.is_empty() {
            return Ok(Some(live_id.to_owned()));
        }
        client.copy_without(live_id, &Vec::from_iter(recent.patterns))
    }

    /// Returns the earliest `ctime` that a write since the sync can have caused, even if the clock
    /// has been set back meanwhile.
    fn threshold(&self) -> Timestamp {
        let by_new_clock = Timestamp::now().checked_sub(self.monotonic.elapsed());
        let earliest = self.wall.min(by_new_clock.unwrap_or(Timestamp::MIN));
        earliest.checked_sub(TIMESTAMP_ERROR).unwrap_or(Timestamp::MIN)
    }
}

/// A limited number of restic's patterns that match at least the inserted paths. A further match
/// costs only the time to read that file again.
struct Patterns {
    patterns: BTreeSet<String>,
    /// Number of components to which paths are cut.
    depth: usize,
}

impl Default for Patterns {
    fn default() -> Patterns {
        Patterns { patterns: BTreeSet::new(), depth: usize::MAX }
    }
}

impl Patterns {
    fn insert(&mut self, path: &str) {
        self.patterns.insert(pattern(path, self.depth));

        while self.patterns.len() > PATTERNS_MAX && self.depth > VOLUME_DEPTH {
            let depths = self.patterns.iter().map(|pattern| pattern.matches('/').count());
            self.depth = depths.max().unwrap_or(0).saturating_sub(1).max(VOLUME_DEPTH);
            self.patterns = self.patterns.iter().map(|path| pattern(path, self.depth)).collect();
        }
    }
}

/// Replaces unusual characters by a wildcard. restic gives a meaning to many of them, and its
/// output has lost the bytes that are not UTF-8.
fn pattern(path: &str, depth: usize) -> String {
    let mut pattern = String::new();

    for component in path.split('/').skip(1).take(depth) {
        pattern.push('/');
        for character in component.chars() {
            if character.is_ascii_alphanumeric() || "._-@+".contains(character) {
                pattern.push(character);
            } else if !pattern.ends_with('*') {
                pattern.push('*');
            }
        }
    }
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_has_no_special_characters() {
        let path = "/volumes/db@1/[a] $HOME\n\u{fffd}.db";

        assert_eq!(pattern(path, usize::MAX), "/volumes/db@1/*a*HOME*.db");
    }

    #[test]
    fn directory_stands_for_too_many_files() {
        let mut recent = Patterns::default();

        recent.insert("/volumes/db/log");
        for number in 0..2 * PATTERNS_MAX {
            recent.insert(&format!("/volumes/db/tables/{number}"));
        }

        assert_eq!(Vec::from_iter(recent.patterns), ["/volumes/db/log", "/volumes/db/tables"]);
    }
}
