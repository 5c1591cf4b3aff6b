//! Checks the Prometheus configuration and the alert rules of `docs/operations/alerts.md` with
//! promtool.

use std::process::Command;

use anyhow::{Context, Result};

use super::{between, write};
use crate::{apt, cargo};

/// Unit tests of the rules, in promtool's format.
const RULE_TESTS: &str = include_str!("alerts_test.yml");

/// Checks the files that `page` tells the reader to save, and runs the unit tests of the rules.
///
/// # Errors
/// When promtool is not available, rejects a file, or reports a failed test.
pub fn check(page: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    for name in ["prometheus.yml", "mezzo-rules.yml"] {
        write(&directory.path().join(name), saved_file(page, name)?)?;
    }
    write(&directory.path().join("tests.yml"), RULE_TESTS)?;

    // Take promtool from Debian's `prometheus` package, because conda-forge's package does not
    // include it.
    let program = apt::find_or_unpack("promtool", "prometheus")?;
    for arguments in [["check", "config", "prometheus.yml"], ["test", "rules", "tests.yml"]] {
        let mut promtool = Command::new(&program);
        promtool.current_dir(directory.path()).args(arguments);
        cargo::run(promtool)?;
    }
    Ok(())
}

/// Returns the content of the file `name` that `page` tells the reader to save. That is the first
/// YAML block after a phrase such as "Save this as `name`".
fn saved_file<'a>(page: &'a str, name: &str) -> Result<&'a str> {
    let words = format!("this as `{name}`");
    page.split_once(words.as_str())
        .and_then(|(_, rest)| between(rest, "```yaml\n", "```").next())
        .with_context(|| format!("no YAML block follows the words {words:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_yaml_block_by_file_name() {
        let page = "Save this as `a`:\n```yaml\nx: 1\n```\nSave this as `b`:\n```yaml\ny: 2\n```\n";
        assert_eq!(saved_file(page, "a").unwrap(), "x: 1\n");
        assert_eq!(saved_file(page, "b").unwrap(), "y: 2\n");
        saved_file(page, "c").unwrap_err();
    }
}
