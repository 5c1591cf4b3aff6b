//! Keeps the manual short. To add to a full page, cut something that a user need not know before
//! acting.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};

/// Maximum number of words on a page without a budget of its own.
const WORDS_MAX: usize = 750;

const BUDGETS: &[(&str, usize)] = &[
    ("ARCHITECTURE.md", 3700),
    ("CHANGELOG.md", 2200),
    ("CONTRIBUTING.md", 2600),
    ("README.md", 1150),
    ("docs/concepts.md", 1000),
    ("crates/replicated-log/README.md", 1600),
    ("docs/apps/apps.md", 1200),
    ("docs/apps/backups.md", 1600),
    ("docs/apps/builds.md", 1400),
    ("docs/apps/client.md", 900),
    ("docs/apps/compose.md", 2400),
    ("docs/apps/containers.md", 2200),
    ("docs/apps/jobs.md", 1400),
    ("docs/apps/network.md", 800),
    ("docs/apps/observe.md", 1600),
    ("docs/apps/releases.md", 1400),
    ("docs/apps/routes.md", 1700),
    ("docs/apps/secrets.md", 800),
    ("docs/apps/volumes.md", 1600),
    ("docs/databases/packages.md", 2000),
    ("docs/databases/postgres.md", 1600),
    ("docs/databases/services.md", 1300),
    ("docs/develop/decisions.md", 1500),
    ("docs/develop/testing.md", 2000),
    ("docs/mesos/drivers.md", 1000),
    ("docs/mesos/frameworks.md", 2200),
    ("docs/mesos/marathon.md", 1900),
    ("docs/mesos/migrate.md", 2000),
    ("docs/mesos/plugins.md", 1100),
    ("docs/mesos/sharing.md", 1400),
    ("docs/operate/by-hand.md", 2000),
    ("docs/operate/disks.md", 900),
    ("docs/operate/failures.md", 1600),
    ("docs/operate/install.md", 1600),
    ("docs/operate/maintenance.md", 1000),
    ("docs/operate/monitoring.md", 1600),
    ("docs/operate/network.md", 1400),
    ("docs/operate/restore.md", 1400),
    ("docs/operate/security.md", 1800),
    ("docs/operate/teams.md", 1100),
    ("docs/operate/upgrade.md", 1500),
    ("docs/reference/api.md", 2000),
    ("docs/reference/definition.md", 1900),
    ("docs/reference/limits.md", 900),
    ("docs/reference/performance.md", 1500),
];

/// Counts the words of the `pages` as `wc -w` does, so commands and their output count too.
///
/// # Errors
/// When pages exceed their budgets. The error lists all of them.
pub fn check(pages: &BTreeMap<String, String>) -> Result<()> {
    let mut long = Vec::new();
    for (path, text) in pages {
        let own = BUDGETS.iter().find(|(page, _)| page == path);
        let budget = own.map_or(WORDS_MAX, |(_, words)| *words);

        let words = text.split_whitespace().count();
        if words > budget {
            long.push(format!("{path} has {words} words, and may have {budget}"));
        }
    }
    ensure!(long.is_empty(), "pages are too long:\n  {}", long.join("\n  "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_page_beyond_its_budget() {
        let page = |path: &str| [(path.to_owned(), "word ".repeat(WORDS_MAX + 1))].into();

        check(&page("README.md")).unwrap();
        assert!(check(&page("new.md")).unwrap_err().to_string().contains("new.md has 751 words"));
    }
}
