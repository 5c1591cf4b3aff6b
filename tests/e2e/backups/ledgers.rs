//! The running ledgers, observed through their output and without the help of a daemon.
//!
//! The *position* of a ledger is the number of its transactions. A ledger prints `opened POSITION`
//! or `wrong sums …` when it starts, and then `committed POSITION` again and again.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use mezzo_tests_harness::{Machine, retry};

/// The tasks of a set's apps, which have passed the check of their sums.
#[derive(Debug, PartialEq)]
pub(super) struct Ledgers(Vec<Ledger>);

/// The positions of a set's ledgers before and after a backup.
#[derive(Debug)]
pub(super) struct Window {
    earliest: Vec<u64>,
    latest: Vec<u64>,
}

impl Ledgers {
    /// Waits until each of the `apps`, such as `/shop/books/ring`, has exactly one task that
    /// commits. Fails if a task has found wrong sums.
    pub(super) fn wait_for(apps: &[String], agents: &[Machine]) -> Result<Self> {
        let mut earlier: Option<(Self, Vec<u64>)> = None;
        let ledgers = retry(&format!("the commits of {apps:?}"), || {
            let found = apps.iter().map(|app| Ledger::find(app, agents));
            let ledgers = Self(found.collect::<Result<_>>()?);

            // A task that is about to stop makes no progress, and its successor is waited for.
            match &earlier {
                Some((same, positions)) if *same == ledgers => {
                    ledgers.check_are_beyond(positions)?;
                    Ok(ledgers)
                }
                _ => {
                    let positions = ledgers.positions()?;
                    earlier = Some((ledgers, positions));
                    bail!("the tasks have only just started")
                }
            }
        })?;

        ledgers.opened()?;
        Ok(ledgers)
    }

    /// Like [`wait_for`](Self::wait_for), for the apps of these ledgers. The tasks may be the same.
    pub(super) fn successors(&self, agents: &[Machine]) -> Result<Self> {
        Self::wait_for(&Vec::from_iter(self.0.iter().map(|ledger| ledger.app.clone())), agents)
    }

    /// Returns the [`successors`](Self::successors), which must have each transaction of these
    /// ledgers. That also proves that no old task has committed beside its successor.
    pub(super) fn continued(&self, agents: &[Machine]) -> Result<Self> {
        let successors = self.successors(agents)?;

        for (old, new) in self.0.iter().zip(&successors.0).filter(|(old, new)| old != new) {
            let committed = old.position()?;
            let opened = new.opened()?;
            ensure!(opened >= committed, "{} opened {opened} of {committed} commits", new.task);
        }
        Ok(successors)
    }

    /// Returns the [`successors`](Self::successors), which must have started within `window`.
    pub(super) fn restored(&self, agents: &[Machine], window: &Window) -> Result<Self> {
        let successors = self.successors(agents)?;
        successors.check_opened_in(window)?;
        Ok(successors)
    }

    /// Fails unless the ledgers have started with data from within `window`.
    pub(super) fn check_opened_in(&self, window: &Window) -> Result<()> {
        let opened = self.opened()?;
        let is_within = (0..opened.len())
            .all(|index| (window.earliest[index]..=window.latest[index]).contains(&opened[index]));
        ensure!(is_within, "{self:#?} opened {opened:?}, outside of {window:?}");
        Ok(())
    }

    /// Runs a `backup` during which the tasks must not restart.
    pub(super) fn during<T>(&self, backup: impl FnOnce() -> Result<T>) -> Result<(T, Window)> {
        let earliest = self.positions()?;
        let result = backup()?;
        let latest = self.wait_for_commits()?;

        // Leave the window, so that a restart on the current volumes cannot pass for a restore.
        self.wait_for_commits()?;
        Ok((result, Window { earliest, latest }))
    }

    /// Returns the window that has only the data with which the tasks have started.
    pub(super) fn start(&self) -> Result<Window> {
        Ok(Window { earliest: self.opened()?, latest: self.opened()? })
    }

    /// Waits until each task has committed again, and returns the new positions. So the tasks still
    /// run, and are not frozen.
    pub(super) fn wait_for_commits(&self) -> Result<Vec<u64>> {
        let start = self.positions()?;
        retry("further commits", || self.check_are_beyond(&start))?;
        self.positions()
    }

    /// Returns the address of the machine that runs the set.
    pub(super) fn host(&self) -> Ipv4Addr {
        self.0[0].host
    }

    fn check_are_beyond(&self, positions: &[u64]) -> Result<()> {
        for (ledger, position) in self.0.iter().zip(positions) {
            ensure!(ledger.position()? > *position, "{} stays at {position}", ledger.task);
        }
        Ok(())
    }

    fn positions(&self) -> Result<Vec<u64>> {
        self.0.iter().map(Ledger::position).collect()
    }

    fn opened(&self) -> Result<Vec<u64>> {
        self.0.iter().map(Ledger::opened).collect()
    }
}

#[derive(Debug, PartialEq)]
struct Ledger {
    app: String,
    task: String,
    host: Ipv4Addr,
    sandbox: PathBuf,
}

impl Ledger {
    fn find(app: &str, agents: &[Machine]) -> Result<Self> {
        let prefix = format!("{}.", app.trim_start_matches('/').replace('/', "_"));
        let mut found = Vec::new();
        for agent in agents {
            for init in agent.inits().into_iter().filter(|init| init.task.starts_with(&prefix)) {
                let sandbox = agent.sandbox_of(&init.task)?;
                found.push(Self {
                    app: app.to_owned(),
                    task: init.task,
                    host: agent.ip(),
                    sandbox,
                });
            }
        }

        ensure!(found.len() == 1, "{app} has the tasks {found:#?}");
        Ok(found.remove(0))
    }

    fn opened(&self) -> Result<u64> {
        self.last_number("opened ")
    }

    fn position(&self) -> Result<u64> {
        self.last_number("committed ")
    }

    fn last_number(&self, prefix: &str) -> Result<u64> {
        let stdout = fs::read_to_string(self.sandbox.join("stdout"))?;
        let mut lines = stdout.split_inclusive('\n').rev();
        let number = lines.find_map(|line| line.strip_prefix(prefix)?.strip_suffix('\n'));

        let number = number.with_context(|| {
            let start = Vec::from_iter(stdout.lines().take(5));
            let stderr = fs::read_to_string(self.sandbox.join("stderr")).unwrap_or_default();
            format!("{} has not printed {prefix:?}, but {start:?} and:\n{stderr}", self.task)
        })?;
        Ok(number.parse()?)
    }
}
