//! Saves the names of stable addresses, so that a restarted agent answers them before it reaches a
//! master. The backends need no file, because they stay in the pinned eBPF map.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use mezzo_agent_dns::{AddressNames, StableNames};
use mezzo_atomic_file::Draft;

/// File in the runtime directory, in the format of `/etc/hosts`.
pub(crate) const FILE: &str = "stable-names";

/// Fills the table with the readable part of the file.
pub(crate) fn load(runtime_dir: &Path, table: &StableNames) {
    for line in fs::read_to_string(runtime_dir.join(FILE)).unwrap_or_default().lines() {
        let mut words = line.split_whitespace();
        if let Some(Ok(address)) = words.next().map(str::parse) {
            let names = words.map(str::to_owned).collect();
            table.insert(address, AddressNames { names, is_translated: true });
        }
    }
}

/// Does not sync, because the eBPF map does not outlive the kernel either.
pub(crate) fn save(runtime_dir: &Path, table: &StableNames) -> io::Result<()> {
    let mut bytes = Vec::new();
    for (address, entry) in table.entries() {
        if entry.is_translated {
            writeln!(bytes, "{address} {}", entry.names.join(" "))?;
        }
    }
    let path = runtime_dir.join(FILE);
    let mut draft = Draft::at(&path.with_extension("new"), 0o600)?;
    draft.write_all(&bytes)?;
    draft.commit_without_sync(&path)
}
