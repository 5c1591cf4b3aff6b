//! The pages of the manual, for the site and for the packages.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::metrics::{AGENT, Catalog, MARATHON, MASTER, ROUTER, SERVICES};
use super::{between, limits, links, read_source, reference};
use crate::{bench, cargo};

pub const SUMMARY: &str = "docs/SUMMARY.md";
pub const COMMANDS: &str = "docs/reference/commands.md";
pub const METRICS: &str = "docs/reference/metrics.md";

/// The test of this page compares its tables with running daemons.
const ENDPOINT_ACCESS: &str = "tests/e2e/security/endpoint_access.md";

const CALLS_START: &str = "# API calls and events

HTTP and gRPC use the same messages. Over HTTP, send a `Call` as JSON or protobuf in a `POST` request:
schedulers to the master's `/api/v1/scheduler`, executors to the agent's `/api/v1/executor`, and operators to `/api/v1`.
These definitions include the calls of Mesos that Mezzo [does not support](api.md).
";

const METRICS_START: &str = "# Metrics

Each daemon serves its metrics at `/metrics`. Only the leading master reports tasks, agents, frameworks and resources.
A part of a name in angle brackets, such as `<role>`, is a placeholder. In `/metrics/snapshot`, a histogram is a timer in milliseconds.
";

const PERMISSIONS_START: &str = "# Permissions

The [access control lists](../operate/by-hand.md) have rules for each of these actions. In a rule, `principals` says who may act, and
the object field says on what.
";

const REASONS_START: &str = "# Task states and reasons

A status update has a `state`, and may have a `reason` and a `message`. `mezzo explain task TASK` shows the updates of a task.
";

const LIMITS_START: &str = "# All limits

These constants bound the memory and the time that clients can make Mezzo use. A team meets only [a few](limits.md) of them.
";

/// The text of each page, by its path in the layout of the repository.
pub struct Manual {
    /// The table of contents, with links that are relative to the repository's root.
    pub summary: String,
    pub written: BTreeMap<String, String>,
    pub generated: BTreeMap<String, String>,
}

impl Manual {
    /// Reads the pages that [`SUMMARY`] lists, and generates the references. `mezzo` returns the
    /// command that starts that program.
    ///
    /// # Errors
    /// When a page or a source of a reference cannot be read.
    pub fn assemble(mezzo: &dyn Fn() -> Command) -> Result<Manual> {
        let summary = read_source(SUMMARY)?.replace("](", "](docs/").replace("](docs/../", "](");
        let generated = generate(mezzo)?;

        let mut written = BTreeMap::new();
        for path in between(&summary, "](", ")").filter(|path| !generated.contains_key(*path)) {
            written.insert(path.to_owned(), read_source(path)?);
        }
        Ok(Manual { summary, written, generated })
    }

    pub fn pages(&self) -> impl Iterator<Item = (&String, &String)> {
        self.written.iter().chain(&self.generated)
    }

    /// Returns the pictures and the other files of the repository that the pages link to.
    pub fn linked_files(&self) -> BTreeSet<PathBuf> {
        let mut files = BTreeSet::new();
        for (page, text) in &self.written {
            let paths = between(text, "](", ")").filter_map(|link| link.split('#').next());
            files.extend(paths.filter_map(|path| links::resolve(Path::new(page), path)));
        }

        files.retain(|file| {
            let is_page = self.pages().any(|(page, _)| Path::new(page) == file);
            !is_page && cargo::root().join(file).is_file()
        });
        files
    }
}

fn generate(mezzo: &dyn Fn() -> Command) -> Result<BTreeMap<String, String>> {
    let pages = [
        ("commands", format!("# Commands and flags\n{}", reference::commands(mezzo, &[])?)),
        ("metrics", format!("{METRICS_START}{}", metrics()?)),
        ("calls", format!("{CALLS_START}{}", reference::calls()?)),
        ("reasons", format!("{REASONS_START}{}", reference::reasons()?)),
        ("permissions", format!("{PERMISSIONS_START}{}", reference::permissions()?)),
        ("all-limits", format!("{LIMITS_START}{}", limits::tables()?)),
        ("endpoint-access", read_source(ENDPOINT_ACCESS)?),
        ("benchmarks", bench::results_page()?),
    ];
    Ok(pages.map(|(name, text)| (format!("docs/reference/{name}.md"), text)).into())
}

fn metrics() -> Result<String> {
    let catalogs = [
        ("Master", Catalog::read(MASTER)?),
        ("Agent", Catalog::read(AGENT)?),
        ("App scheduler", Catalog::parse(&read_source(MARATHON)?)?),
        ("Service scheduler", Catalog::parse(&read_source(SERVICES)?)?),
        ("Router", Catalog::parse(&read_source(ROUTER)?)?),
    ];
    Ok(catalogs.map(|(title, catalog)| format!("\n## {title}\n{}", catalog.table())).concat())
}
