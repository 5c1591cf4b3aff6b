//! The file with the addresses of the followed roles: a snapshot and then updates, each as a line
//! of JSON.
//!
//! Rewriting the file for each update would cost as much as the cluster is large.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;

use mezzo_atomic_file::Draft;

use super::roles::Roles;
use crate::RoleUpdate;
use crate::netlink::optional;

/// The updates may take this much more space than the snapshot before the file is rewritten.
const SLACK_BYTES: usize = 64 << 10;

pub(super) struct Journal {
    path: PathBuf,
    /// Space for further updates. It is zero whenever the file may end with an incomplete line.
    free_bytes: usize,
}

impl Journal {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, free_bytes: 0 }
    }

    /// Ignores a last line that a crash has cut short.
    pub(super) fn read(&self) -> io::Result<Roles> {
        let lines = optional(libc::ENOENT, fs::read(&self.path))?.unwrap_or_default();
        let updates = serde_json::Deserializer::from_slice(&lines).into_iter::<RoleUpdate>();
        Ok(Roles::replay(updates.map_while(Result::ok).collect()))
    }

    /// Records `update`, which `roles` already includes.
    pub(super) fn record(&mut self, update: &RoleUpdate, roles: &Roles) -> io::Result<()> {
        let line = encode(update)?;
        if let Some(remaining) = std::mem::take(&mut self.free_bytes).checked_sub(line.len()) {
            File::options().append(true).open(&self.path)?.write_all(line.as_bytes())?;
            self.free_bytes = remaining;
            return Ok(());
        }

        // Replace the journal with a snapshot.
        let snapshot = roles.snapshot().iter().map(encode).collect::<io::Result<String>>()?;
        let mut draft = Draft::at(&self.path.with_extension("draft"), 0o600)?;
        draft.write_all(snapshot.as_bytes())?;
        draft.commit_without_sync(&self.path)?;
        self.free_bytes = snapshot.len() + SLACK_BYTES;
        Ok(())
    }
}

fn encode(update: &RoleUpdate) -> io::Result<String> {
    Ok(serde_json::to_string(update)? + "\n")
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    /// An upgraded agent must read this file, so never change the sample.
    const TORN: &str = r#"{"role":"shop","replace":true,"added":["10.0.0.1"],"removed":[]}
{"role":"sh"#;

    #[test]
    fn continues_after_torn_line_and_stays_small() {
        let directory = tempfile::tempdir().unwrap();
        let mut journal = Journal::new(directory.path().join("netns.roles"));
        fs::write(&journal.path, TORN).unwrap();
        let roles = journal.read().unwrap();

        for number in 1..3000 {
            let [added, removed] = [number, number - 1].map(|bits| vec![Ipv4Addr::from_bits(bits)]);
            let update = RoleUpdate { role: "shop".to_owned(), replace: false, added, removed };
            roles.update(&update);
            journal.record(&update, &roles).unwrap();

            if number % 1000 == 2 {
                let stored = journal.read().unwrap().addresses("shop");
                assert_eq!(stored, [update.added[0], Ipv4Addr::new(10, 0, 0, 1)]);
            }
        }

        assert!(fs::read(&journal.path).unwrap().len() < 2 * SLACK_BYTES);
    }
}
