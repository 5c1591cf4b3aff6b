//! The source files of the repository, for the checks that read text.

use std::collections::BTreeMap;

use anyhow::{Context, Result};

use crate::cargo;

/// Reads the tracked and the new files that match Git's `patterns`, by their paths.
pub(crate) fn read(patterns: &[&str]) -> Result<BTreeMap<String, String>> {
    let mut git = cargo::in_workspace("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).args(patterns);

    let mut files = BTreeMap::new();
    for name in cargo::read(git)?.split_terminator('\0') {
        // Git lists a deleted file until the deletion is staged.
        let path = cargo::root().join(name);
        if path.exists() {
            let source =
                std::fs::read_to_string(path).with_context(|| format!("cannot read {name}"))?;
            files.insert(name.to_owned(), source);
        }
    }
    Ok(files)
}

/// Returns the code before a file's unit tests.
pub(crate) fn without_tests(source: &str) -> &str {
    source.split_once("#[cfg(test)]\nmod tests {").map_or(source, |(code, _)| code)
}

pub(crate) fn ends_name(character: char) -> bool {
    !character.is_alphanumeric() && character != '_'
}
