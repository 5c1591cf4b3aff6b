//! `cargo xtask docs`: builds the documentation site and checks it.
//!
//! The site has the layout of the repository, so the same relative links work in both.
//!
//! - `manual`: collects the pages, and has `reference`, `limits` and `metrics` generate the rest.
//! - `budgets`: checks the length of each page.
//! - `command_lines`: checks the subcommands and flags of every `mezzo` command on the pages.
//! - `links`: checks links and anchors in the built site.
//! - `mentions`: checks the pages that source files name.
//! - `tutorial`: runs the first commands of the page on containers, and checks the metrics.
//! - `samples`: runs the commands of the README and of some guides.
//! - `guides`: runs the commands of the guides that can share one cluster.
//! - `alerts`: checks the alert rules with promtool.

mod alerts;
mod budgets;
mod command_lines;
mod guides;
mod limits;
mod links;
mod manual;
mod mentions;
mod metrics;
mod reference;
mod samples;
mod tutorial;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

pub use self::manual::Manual;
use self::manual::{COMMANDS, METRICS, SUMMARY};
use self::metrics::{AGENT, Catalog, MASTER};
use crate::cargo::{self, Cache};
use crate::packages::{EXAMPLES, GUIDES, IMAGES};
use crate::preflight::{Preflight, Requirement};
use crate::{apt, host, prebuilt};

/// Flags of `cargo xtask docs`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Use mezzo and mezzo-launcher from this directory instead of building them
    #[arg(long, value_name = "DIR")]
    binaries: Option<PathBuf>,
}

/// Builds the binaries if necessary, and then the site.
///
/// # Errors
/// When the binaries do not compile, or [`build`] fails.
pub fn run(options: &Options) -> Result<()> {
    let mut preflight = Preflight::default();
    let runs_samples = preflight
        .allows("the tutorial, the samples and the check of the metrics", Requirement::Privileges);
    preflight.announce()?;
    if runs_samples {
        apt::install(&[EXAMPLES, IMAGES, GUIDES].concat(), &[])?;
    }

    if let Some(binaries) = &options.binaries {
        return build(&std::path::absolute(binaries)?, runs_samples);
    }
    host::prepare(&[])?;
    cargo::build_programs(Cache::Incremental)?;
    build(&cargo::binaries()?, runs_samples)
}

/// Builds and checks the site in `target/docs/book`, using the `mezzo` in the directory `binaries`.
fn build(binaries: &Path, runs_samples: bool) -> Result<()> {
    let manual = Manual::assemble(&|| Command::new(binaries.join("mezzo")))?;
    let pages = Vec::from_iter(between(&manual.summary, "](", ")").map(Path::new));

    check_listed(Path::new("docs"), &pages)?;
    budgets::check(&manual.written)?;
    command_lines::check(&manual.generated[COMMANDS], &manual.written)?;
    mentions::check(|path| pages.contains(&Path::new(path)))?;
    alerts::check_names(&manual.generated[METRICS])?;
    alerts::check().context("cannot verify packaging/prometheus")?;

    let site = render(&manual)?;
    for file in links::check(cargo::root(), &site, &pages)? {
        let content = std::fs::read(cargo::root().join(&file));
        write(&site.join(&file), content.with_context(|| format!("cannot read {file:?}"))?)?;
    }

    if runs_samples {
        run_samples(binaries)?;
    }
    println!("{} pages: {}", pages.len(), site.join("index.html").display());
    Ok(())
}

/// Returns the directory of the site.
fn render(manual: &Manual) -> Result<PathBuf> {
    let directory = cargo::target()?.join("docs");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {directory:?}"))?;
    }

    write(&directory.join("book.toml"), read_source("docs/book.toml")?)?;
    write(&directory.join("src/SUMMARY.md"), &manual.summary)?;
    for (path, text) in manual.pages() {
        write(&directory.join("src").join(path), text)?;
    }

    let mut mdbook = Command::new(prebuilt::MDBOOK.install()?);
    mdbook.arg("build").arg(&directory);
    cargo::run(mdbook)?;
    Ok(directory.join("book"))
}

fn run_samples(binaries: &Path) -> Result<()> {
    let scrapes = tutorial::run(binaries)?;
    for (catalog, scrape) in [(MASTER, &scrapes.master), (AGENT, &scrapes.agent)] {
        Catalog::read(catalog)?
            .check(scrape)
            .with_context(|| format!("the exported metrics do not match the file {catalog}"))?;
    }
    samples::run(binaries)
}

/// Checks that `pages` contains every Markdown file below `directory`.
fn check_listed(directory: &Path, pages: &[&Path]) -> Result<()> {
    let entries = std::fs::read_dir(cargo::root().join(directory));
    for entry in entries.with_context(|| format!("cannot list {directory:?}"))? {
        let entry = entry?;
        let path = directory.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            check_listed(&path, pages)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            ensure!(pages.contains(&path.as_path()), "{path:?} is not listed; add it to {SUMMARY}");
        }
    }
    Ok(())
}

/// Returns the text between each `open` and the following `close`.
fn between<'a>(text: &'a str, open: &'a str, close: &'a str) -> impl Iterator<Item = &'a str> {
    text.split(open).skip(1).filter_map(move |rest| Some(rest.split_once(close)?.0))
}

/// Reads a file, given its path in the repository.
fn read_source(path: impl AsRef<Path>) -> Result<String> {
    let path = cargo::root().join(path);
    std::fs::read_to_string(&path).with_context(|| format!("cannot read {path:?}"))
}

/// Writes a file and creates its parent directories.
fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    let context = || format!("cannot write {path:?}");
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent).with_context(context)?;
    }
    std::fs::write(path, content).with_context(context)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_unlisted_page() {
        let error = check_listed(Path::new("docs"), &[]).unwrap_err();
        assert!(error.to_string().contains("is not listed"), "{error}");
    }
}
