//! The file `budgets.txt`.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::str::FromStr;

use anyhow::{Context, Error, Result};

use crate::Counts;

pub(crate) const RECORD_COMMAND: &str = "MEZZO_RECORD=1 cargo xtask test --suite costs";

const DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");
const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/budgets.txt");

/// The recorded counts of an operation.
#[derive(Debug, PartialEq)]
pub(crate) struct Budget {
    /// The properties of the recording machine on which the counts depend.
    pub(crate) platform: String,
    pub(crate) counts: Counts,
}

/// The budgets, by operation.
#[derive(Debug, PartialEq)]
pub(crate) struct Budgets(BTreeMap<String, Budget>);

impl Budgets {
    pub(crate) fn read() -> Result<Self> {
        let text = fs::read_to_string(PATH).with_context(|| format!("cannot read {PATH}"))?;
        text.parse().with_context(|| format!("cannot parse {PATH}"))
    }

    pub(crate) fn of(&self, operation: &str) -> Result<&Budget> {
        let budget = self.0.get(operation);
        budget.with_context(|| format!("{operation} has no budget; run `{RECORD_COMMAND}`"))
    }

    /// Replaces the budget of one operation in the file.
    pub(crate) fn record(operation: &str, budget: Budget) -> Result<()> {
        // Several tests record at the same time, each in its own process.
        let directory = File::open(DIRECTORY)?;
        directory.lock()?;

        let mut budgets = Self::read()?;
        budgets.0.insert(operation.to_owned(), budget);

        let draft = format!("{PATH}.new");
        fs::write(&draft, budgets.to_string()).with_context(|| format!("cannot write {draft}"))?;
        fs::rename(&draft, PATH).with_context(|| format!("cannot replace {PATH}"))
    }
}

impl FromStr for Budgets {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut budgets = BTreeMap::new();
        for paragraph in text.split("\n\n") {
            let mut lines = paragraph.lines().filter(|line| !line.starts_with('#'));
            let Some(heading) = lines.next() else { continue };
            let (operation, platform) = heading
                .split_once(" on ")
                .with_context(|| format!("{heading:?} must be `OPERATION on PLATFORM`"))?;

            let counts = lines.map(parse_count).collect::<Result<_>>()?;
            budgets.insert(operation.to_owned(), Budget { platform: platform.to_owned(), counts });
        }
        Ok(Self(budgets))
    }
}

fn parse_count(line: &str) -> Result<(&str, u64)> {
    let (name, count) = line.trim().split_once(' ').unwrap_or_default();
    let count = count.trim().parse().with_context(|| format!("{line:?} must be `NAME COUNT`"))?;
    Ok((name, count))
}

impl fmt::Display for Budgets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "# The costs of operations; see docs/develop/testing.md.")?;
        writeln!(f, "# Written by `{RECORD_COMMAND}`. A missing count is 0.")?;

        for (operation, Budget { platform, counts }) in &self.0 {
            writeln!(f, "\n{operation} on {platform}")?;
            for (name, count) in counts.iter() {
                writeln!(f, "    {name:<28} {count:>8}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewriting_leaves_the_file_unchanged() {
        assert_eq!(Budgets::read().unwrap().to_string(), fs::read_to_string(PATH).unwrap());
    }

    #[test]
    fn rejects_malformed_lines() {
        for text in ["launch\n  calls 1", "launch on x86_64\n  calls", "launch on x86_64\n======="]
        {
            assert!(text.parse::<Budgets>().is_err(), "{text}");
        }
    }
}
