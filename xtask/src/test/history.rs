//! The table of each suite's last pass, in [`PAGE`].

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use super::suite::Suite;
use crate::{cargo, provenance};

pub const PAGE: &str = "docs/development/suites.md";
/// The table begins with these lines, and ends the page.
const HEADER: &str = "| Suite | Last pass (UTC) | Commit | Seconds |\n|---|---|---|---:|\n";
const NEVER: &str = "not recorded";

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
    provenance::commit(&[PAGE])
}

/// The page with the last pass of each suite.
pub struct History {
    introduction: String,
    /// The passes by the name of their suite.
    passes: BTreeMap<String, Pass>,
}

impl History {
    /// # Errors
    /// When the page cannot be read, or its table is damaged.
    pub fn read() -> Result<History> {
        let read = || History::parse(&std::fs::read_to_string(cargo::root().join(PAGE))?);
        read().with_context(|| format!("cannot read {PAGE}"))
    }

    /// Replaces the row of `suite` in the page.
    ///
    /// # Errors
    /// When the page cannot be read or written.
    pub fn record(suite: Suite, pass: Pass) -> Result<()> {
        let mut history = History::read()?;
        history.passes.insert(suite.name(), pass);
        std::fs::write(cargo::root().join(PAGE), history.page())
            .with_context(|| format!("cannot write {PAGE}"))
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

    fn parse(page: &str) -> Result<History> {
        let (introduction, rows) = page.split_once(HEADER).context("the table has no header")?;
        let mut passes = BTreeMap::new();
        for row in rows.lines().filter(|row| !row.is_empty()) {
            match Vec::from_iter(row.split('|').map(str::trim))[..] {
                ["", _, NEVER, "", "", ""] => {}
                ["", name, time, commit, seconds, ""] if let Ok(seconds) = seconds.parse() => {
                    let duration = Duration::from_secs(seconds);
                    let pass = Pass { time: time.to_owned(), commit: commit.to_owned(), duration };
                    passes.insert(name.trim_matches('`').to_owned(), pass);
                }
                _ => bail!("invalid row '{row}'; correct or delete it"),
            }
        }
        Ok(History { introduction: introduction.to_owned(), passes })
    }

    /// Returns the page. The order of the rows is fixed, so that a pass changes only one line.
    fn page(&self) -> String {
        let mut names = Vec::from_iter(Suite::value_variants().iter().map(|suite| suite.name()));
        names.sort();

        let mut page = format!("{}{HEADER}", self.introduction);
        for name in names {
            page += &match self.passes.get(&name) {
                Some(Pass { time, commit, duration }) => {
                    format!("| `{name}` | {time} | {commit} | {} |\n", duration.as_secs())
                }
                None => format!("| `{name}` | {NEVER} | | |\n"),
            };
        }
        page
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
    fn committed_table_has_one_row_for_each_suite() -> Result<()> {
        let committed = std::fs::read_to_string(cargo::root().join(PAGE))?;
        assert_eq!(History::read()?.page(), committed, "add or remove the suite's row in {PAGE}");
        Ok(())
    }

    #[test]
    fn orders_suites_by_their_last_pass() -> Result<()> {
        let rows = "| `shop` | 2027-01-02 08:00 | 1234abcd | 90 |\n\
                    | `router` | 2027-01-02 09:00 | 1234abcd+ | 60 |\n\
                    | `vm` | 2026-12-31 23:00 | 5678abcd | 600 |\n";
        let history = History::parse(&format!("# Suites\n{HEADER}{rows}"))?;

        let names = Vec::from_iter(history.oldest_first().into_iter().map(Suite::name));
        assert_eq!(names[names.len() - 3..], ["vm", "shop", "router"]);
        assert_eq!(history.expected_duration(Suite::Shop), Duration::from_secs(90));
        assert_eq!(History::parse(&history.page())?.passes, history.passes);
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
