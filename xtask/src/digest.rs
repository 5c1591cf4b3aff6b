//! Digests that tie committed build results to their sources.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};

/// SHA-256 in hexadecimal.
pub fn digest(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns one line with the name and digest of each file in `paths`, which are files or
/// directories below `root`.
///
/// # Errors
/// When a file or directory cannot be read.
pub fn list_digests(root: &Path, paths: &[&str]) -> Result<String> {
    let mut files = Vec::new();
    for path in paths {
        collect_files(root.join(path), &mut files)?;
    }
    files.sort();
    let line = |path: &PathBuf| {
        let content = std::fs::read(path).with_context(|| format!("cannot read {path:?}"))?;
        Ok(format!("{} {}\n", path.strip_prefix(root)?.display(), digest(&content)))
    };
    files.iter().map(line).collect()
}

/// Adds the file `path`, or all files below the directory `path`, to `files`.
///
/// # Errors
/// When a directory cannot be read.
pub fn collect_files(path: PathBuf, files: &mut Vec<PathBuf>) -> Result<()> {
    if !path.is_dir() {
        files.push(path);
        return Ok(());
    }
    let context = || format!("cannot list {path:?}");
    for entry in std::fs::read_dir(&path).with_context(context)? {
        collect_files(entry.with_context(context)?.path(), files)?;
    }
    Ok(())
}
