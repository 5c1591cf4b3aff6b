//! Passes the scopes of the tasks to the stand-in. A restarted agent has them in its own records.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use mezzo_agent_dns::TaskScopes;
use mezzo_atomic_file::Draft;

/// File in the runtime directory, with a JSON object whose keys are the tasks' addresses.
pub(crate) const FILE: &str = "dns-scopes";

/// Fills the table from the file.
pub(super) fn load(runtime_dir: &Path, table: &TaskScopes) -> io::Result<()> {
    let scopes: BTreeMap<_, _> = serde_json::from_slice(&fs::read(runtime_dir.join(FILE))?)?;
    for (address, scope) in scopes {
        table.insert(address, scope);
    }
    Ok(())
}

/// Leaves no file after a failure, because the addresses in an older file may have other tasks now.
pub(super) fn save(runtime_dir: &Path, table: &TaskScopes) -> io::Result<()> {
    let path = runtime_dir.join(FILE);
    fs::remove_file(&path).ok();

    let mut draft = Draft::at(&path.with_extension("new"), 0o600)?;
    draft.write_all(&serde_json::to_vec(&table.entries())?)?;
    draft.commit_without_sync(&path)
}
