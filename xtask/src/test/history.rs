//! The last pass of each suite, by which `cargo xtask test --oldest` chooses its suites.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use super::suite::Suite;
use crate::{cargo, provenance};

pub const FILE: &str = "tests/suites.tsv";
const HEADER: &str = "suite\tlast pass (UTC)\tcommit\tseconds\n";

/// A complete run of a suite without a failure.
#[derive(Debug, PartialEq)]
pub struct Pass {
    /// The end of the run, such as `2027-01-31 14:05`. These texts sort by time.
    time: String,
    /// A short hash, followed by `+` if there were uncommitted changes.
    commit: String,
    duration: Duration,
}

impl Pass {
    /// Describes a run of `commit` that has just ended.
    ///
    /// # Errors
    /// When `date` fails.
    pub fn now(commit: String, duration: Duration) -> Result<Pass> {
        Ok(Pass { time: provenance::utc_now("%Y-%m-%d %H:%M")?, commit, duration })
    }
}

/// Returns the [`Pass::commit`] of the working tree.
///
/// # Errors
/// When the sources are not in a Git repository.
pub fn current_commit() -> Result<String> {
    provenance::commit(&[FILE])
}

/// The last pass of each suite.
pub struct History {
    /// The passes by the name of their suite.
    passes: BTreeMap<String, Pass>,
}

impl History {
    /// # Errors
    /// When the file cannot be read, or is damaged.
    pub fn read() -> Result<History> {
        let read = || History::parse(&std::fs::read_to_string(cargo::root().join(FILE))?);
        read().with_context(|| format!("cannot read {FILE}"))
    }

    /// Replaces the row of `suite`.
    ///
    /// # Errors
    /// When the file cannot be read or written.
    pub fn record(suite: Suite, pass: Pass) -> Result<()> {
        let mut history = History::read()?;
        history.passes.insert(suite.name(), pass);
        std::fs::write(cargo::root().join(FILE), history.table())
            .with_context(|| format!("cannot write {FILE}"))
    }

    /// Returns all suites, beginning with those that have no recorded pass or the oldest pass.
    pub fn oldest_first(&self) -> Vec<Suite> {
        let mut suites = Suite::value_variants().to_vec();
        suites.sort_by_key(|suite| {
            (self.passes.get(&suite.name()).map(|pass| &pass.time), self.expected_duration(*suite))
        });
        suites
    }

    /// Returns the duration of the last pass, or an estimate if no pass is recorded.
    pub fn expected_duration(&self, suite: Suite) -> Duration {
        self.passes.get(&suite.name()).map_or(suite.estimated_duration(), |pass| pass.duration)
    }

    fn parse(table: &str) -> Result<History> {
        let mut passes = BTreeMap::new();
        for row in table.strip_prefix(HEADER).context("the table has no header")?.lines() {
            match Vec::from_iter(row.split('\t'))[..] {
                [name, time, commit, seconds] if let Ok(seconds) = seconds.parse() => {
                    let duration = Duration::from_secs(seconds);
                    let pass = Pass { time: time.to_owned(), commit: commit.to_owned(), duration };
                    passes.insert(name.to_owned(), pass);
                }
                _ => bail!("invalid row '{row}'; correct or delete it"),
            }
        }
        Ok(History { passes })
    }

    /// The order of the rows is fixed, so that a pass changes only one line.
    fn table(&self) -> String {
        let mut table = HEADER.to_owned();
        for (name, Pass { time, commit, duration }) in &self.passes {
            table += &format!("{name}\t{time}\t{commit}\t{}\n", duration.as_secs());
        }
        table
    }
}

/// Parses the value of `--oldest`, such as `30m`.
///
/// # Errors
/// When the text is not a positive number with the unit `s`, `m` or `h`.
pub fn parse_budget(text: &str) -> Result<Duration> {
    const RULE: &str = "must be a positive number with the unit s, m or h, such as 30m";
    for (unit, unit_s) in [('s', 1), ('m', 60), ('h', 3600)] {
        if let Some(number) = text.strip_suffix(unit) {
            let number: u32 = number.parse().context(RULE)?;
            ensure!(number > 0, RULE);
            return Ok(Duration::from_secs(u64::from(number) * unit_s));
        }
    }
    bail!(RULE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_table_names_only_suites() -> Result<()> {
        for name in History::read()?.passes.keys() {
            assert!(Suite::from_str(name, false).is_ok(), "delete the row '{name}' in {FILE}");
        }
        Ok(())
    }

    #[test]
    fn orders_suites_by_their_last_pass() -> Result<()> {
        let rows = "shop\t2027-01-02 08:00\t1234abcd\t90\n\
                    router\t2027-01-02 09:00\t1234abcd+\t60\n\
                    vm\t2026-12-31 23:00\t5678abcd\t600\n";
        let history = History::parse(&format!("{HEADER}{rows}"))?;

        let names = Vec::from_iter(history.oldest_first().into_iter().map(Suite::name));
        assert_eq!(names[names.len() - 3..], ["vm", "shop", "router"]);
        assert_eq!(history.expected_duration(Suite::Shop), Duration::from_secs(90));
        assert_eq!(History::parse(&history.table())?.passes, history.passes);
        Ok(())
    }

    #[test]
    fn rejects_table_with_merge_conflict() {
        assert!(History::parse(&format!("{HEADER}<<<<<<< HEAD\n")).is_err());
    }

    #[test]
    fn budget_needs_a_positive_number_and_a_unit() -> Result<()> {
        assert_eq!(parse_budget("30m")?, Duration::from_secs(1800));
        assert_eq!(parse_budget("2h")?, Duration::from_secs(7200));
        for invalid in ["30", "m", "0s", "-1h", "1.5h", "1d"] {
            assert!(parse_budget(invalid).is_err(), "{invalid}");
        }
        Ok(())
    }
}
