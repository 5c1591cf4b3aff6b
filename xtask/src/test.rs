//! `cargo xtask test`: runs the default tests, which need only Debian's packages and crates, or
//! named suites.
//!
//! - `selection`: leaves out the default tests that cannot run on this machine.
//! - `doctests`: runs the examples in doc comments.
//! - `load`: keeps the processors busy during `--repeat`.
//! - `suite`: the named suites.
//! - `history`: the last pass of each suite.

mod doctests;
mod history;
mod load;
mod selection;
mod suite;

use std::num::NonZero;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use self::history::{History, Pass};
use self::selection::Selection;
use self::suite::Suite;
use crate::cargo::Cache;
use crate::nextest::Report;
use crate::prebuilt;
use crate::preflight::{self, Preflight};
use crate::scope::Scope;
use crate::steps::Steps;

/// Flags of `cargo xtask test`.
#[derive(clap::Args)]
pub struct Options {
    /// Run only the tests whose names contain one of these texts
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Build and run only the tests of this crate, given by name or directory; can be repeated
    #[arg(short = 'p', long = "package", value_name = "CRATE", conflicts_with = "suites")]
    crates: Vec<String>,
    /// Build and run only this integration test program, such as e2e; can be repeated
    #[arg(long = "test", value_name = "PROGRAM", conflicts_with_all = ["crates", "suites"])]
    programs: Vec<String>,
    /// Run this suite instead of the default tests; can be repeated
    #[arg(long = "suite", value_name = "NAME")]
    suites: Vec<Suite>,
    /// Also run all named suites
    #[arg(long, conflicts_with_all = ["filters", "crates", "programs", "suites"])]
    full: bool,
    /// Run the suites that passed longest ago, as many as fit into this time, such as 30m
    #[arg(long, value_name = "DURATION", value_parser = history::parse_budget, exclusive = true)]
    oldest: Option<Duration>,
    /// Run the filtered tests this many times while all processors are busy; stop at a failure
    #[arg(long, value_name = "COUNT", requires = "filters")]
    repeat: Option<NonZero<u32>>,
    /// Install the tools and compile the tests, but do not run them
    #[arg(long)]
    no_run: bool,
}

/// Runs the tests that `options` select. Continues after a failed test, so that a single run
/// reports all failures.
///
/// # Errors
/// When a step fails, or tests are left out in CI.
pub fn run(options: &Options) -> Result<()> {
    let mut session = Session::new(options);
    let mut preflight = Preflight::default();

    if let Some(budget) = options.oldest {
        session.run_oldest_suites(budget)?;
    } else if options.suites.is_empty() {
        let scope = Scope::of(&options.crates, &options.programs)?;
        let selection = Selection::for_this_machine(&mut preflight);
        preflight.announce()?;
        session.run_default_tests(&scope, &selection);
    }

    let suites = if options.full { Suite::value_variants() } else { &options.suites };
    for suite in suites {
        session.run_suite(*suite);
    }

    let Session { steps, report, .. } = session;
    print!("{report}");
    let outcome = steps.finish();
    preflight.print();
    if let Some(counts) = report.counts() {
        println!("\n{counts}");
    }
    outcome
}

/// The steps and results of one command.
struct Session<'a> {
    options: &'a Options,
    /// True if the user has selected only some tests, and so is probably about to edit and repeat.
    is_partial: bool,
    steps: Steps,
    report: Report,
}

impl Session<'_> {
    fn new(options: &Options) -> Session<'_> {
        let Options { filters, crates, programs, .. } = options;
        let is_partial = !filters.is_empty() || !crates.is_empty() || !programs.is_empty();
        Session { options, is_partial, steps: Steps::default(), report: Report::default() }
    }

    fn run_default_tests(&mut self, scope: &Scope, selection: &Selection) {
        let is_built = self.steps.run("install", || selection.install_packages())
            && self.build("build", scope);
        if !is_built || self.options.no_run {
            return;
        }

        let filters = &self.options.filters;
        self.test("tests", |report| selection.run(scope, filters, report));
        if !self.is_partial {
            self.steps.run("doctests", || doctests::run(&mut self.report));
        }
    }

    /// Runs each suite that is expected to end within the `budget`, the oldest first. A suite that
    /// has started is never interrupted.
    fn run_oldest_suites(&mut self, budget: Duration) -> Result<()> {
        let start = Instant::now();
        let history = History::read()?;

        let mut postponed = Vec::new();
        for suite in history.oldest_first() {
            let expected = history.expected_duration(suite);
            if start.elapsed() + expected <= budget {
                self.run_suite(suite);
            } else {
                postponed.push(suite.name());
            }
        }

        if !postponed.is_empty() {
            println!(
                "\nNo time was left for these suites, the oldest first: {}",
                postponed.join(", ")
            );
        }
        ensure!(
            postponed.len() < Suite::value_variants().len(),
            "no suite fits into {} s; give --oldest more time",
            budget.as_secs()
        );
        Ok(())
    }

    fn run_suite(&mut self, suite: Suite) {
        let name = suite.name();
        let filters = &self.options.filters;
        // The sources can change while the suite runs.
        let commit = history::current_commit();

        let mut scope = None;
        let is_prepared = self.steps.run(&format!("prepare {name}"), || {
            scope = suite.scope()?;
            suite.prepare(filters)
        });
        let is_built =
            is_prepared && scope.is_none_or(|scope| self.build(&format!("build {name}"), &scope));
        if !is_built || self.options.no_run {
            return;
        }

        let start = Instant::now();
        let has_passed = self.test(&name, |report| suite.run(filters, report));
        let duration = start.elapsed();

        // CI works in a clone, whose changes are lost.
        if has_passed && !self.is_partial && !preflight::is_ci() {
            match commit.and_then(|commit| History::record(suite, Pass::now(commit, duration)?)) {
                Ok(()) => println!("Recorded the pass in {}; commit that file.", history::FILE),
                Err(error) => eprintln!("warning: the pass of {name} is not recorded: {error:#}"),
            }
        }
    }

    /// Runs tests as often as the options say, and returns whether they have always passed.
    fn test(&mut self, step: &str, run: impl Fn(&mut Report) -> Result<()>) -> bool {
        self.steps.run(step, || {
            let Some(count) = self.options.repeat else { return run(&mut self.report) };
            load::beside_busy_threads(|| {
                for number in 1..=count.get() {
                    println!("\nRun {number} of {count}");
                    run(&mut self.report).with_context(|| format!("run {number} of {count}"))?;
                }
                Ok(())
            })
        })
    }

    /// Returns whether the build has succeeded.
    fn build(&mut self, step: &str, scope: &Scope) -> bool {
        let cache = if self.is_partial { Cache::Incremental } else { Cache::Disabled };
        self.steps.run(step, || {
            prebuilt::NEXTEST.install()?;
            scope.build(cache)
        })
    }
}
