//! The file beside the contexts in which the command line remembers the latest leaders of all
//! clusters.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use mezzo_sdk::LeaderMemory;

use super::file::ContextsFile;

/// Maximum number of addresses in the file; enough for all masters of ten clusters.
const LEADERS_MAX: usize = 50;

/// A file with one address per line, the latest first. It only saves time, so errors are ignored.
/// The default remembers nothing.
#[derive(Debug, Default)]
pub(crate) struct LeadersFile {
    /// `None` for a user without contexts.
    path: Option<PathBuf>,
}

impl LeadersFile {
    pub(crate) fn locate() -> Self {
        Self { path: ContextsFile::locate().ok().and_then(|contexts| contexts.leaders_path()) }
    }
}

impl LeaderMemory for LeadersFile {
    fn recall(&self) -> Vec<String> {
        let text = self.path.as_ref().and_then(|path| fs::read_to_string(path).ok());
        text.unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn remember(&self, leader: &str) {
        let Some(path) = &self.path else { return };
        let mut leaders = self.recall();
        leaders.retain(|earlier| earlier != leader);
        leaders.insert(0, leader.to_owned());
        leaders.truncate(LEADERS_MAX);
        replace(path, &leaders).ok();
    }
}

fn replace(path: &Path, leaders: &[String]) -> io::Result<()> {
    let mut draft = Draft::beside(path)?;
    writeln!(draft, "{}", leaders.join("\n"))?;
    draft.commit_without_sync(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_each_leader_once_with_the_latest_first() {
        let directory = tempfile::tempdir().unwrap();
        let file = LeadersFile { path: Some(directory.path().join("leaders")) };
        for leader in ["a:1", "b:1", "a:1"] {
            file.remember(leader);
        }
        assert_eq!(file.recall(), ["a:1", "b:1"]);
    }
}
