//! `cargo xtask docs`: builds the documentation site and checks it.
//!
//! The site has the layout of the repository, so the same relative links work in both.
//!
//! - `tutorial`: runs the commands of `docs/get-started.md`.
//! - `samples`: runs the commands of the README and of some guides.
//! - `guides`: runs the commands of the guides that can share one cluster.
//! - `command_lines`: checks the subcommands and flags of every `mezzo` command on the pages.
//! - `alerts`: checks the alert rules with promtool.
//! - `reference`: generates the reference pages from the code.
//! - `metrics`: generates the list of metrics and checks it against the tutorial's cluster.
//! - `links`: checks links and anchors in the built site.

mod alerts;
mod command_lines;
mod guides;
mod links;
mod metrics;
mod reference;
mod samples;
mod tutorial;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::metrics::{AGENT, Catalog, MARATHON, MASTER, ROUTER, SERVICES};
use crate::cargo::{self, Cache};
use crate::packages::{EXAMPLES, GUIDES, IMAGES};
use crate::preflight::{Preflight, Requirement};
use crate::{apt, host, prebuilt};

const SUMMARY: &str = "docs/SUMMARY.md";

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

/// Builds the site in `target/docs/book`, using the `mezzo` in the directory `binaries`.
///
/// # Errors
/// When a page is not listed, a link is broken, or the tutorial, the samples, the metric catalogs
/// or the alert rules do not match the binaries. Also when promtool rejects the alert rules.
fn build(binaries: &Path, runs_samples: bool) -> Result<()> {
    // The links in `SUMMARY.md` are relative to `docs/`. Make them relative to the repository's
    // root, because the site has the layout of the whole repository.
    let summary = read_source(SUMMARY)?.replace("](", "](docs/").replace("](docs/../", "](");
    let pages = Vec::from_iter(between(&summary, "](", ")").map(Path::new));
    check_listed(Path::new("docs"), &pages)?;
    let generated = generate(binaries, &pages, runs_samples)?;
    alerts::check().context("cannot verify packaging/prometheus")?;

    let directory = cargo::target()?.join("docs");
    if directory.exists() {
        std::fs::remove_dir_all(&directory)
            .with_context(|| format!("cannot remove {directory:?}"))?;
    }
    write(&directory.join("book.toml"), read_source("docs/book.toml")?)?;
    write(&directory.join("src/SUMMARY.md"), &summary)?;
    for page in &pages {
        let appendix = generated.get(*page).map_or("", String::as_str);
        write(&directory.join("src").join(page), read_source(page)? + appendix)?;
    }

    let mut mdbook = Command::new(prebuilt::MDBOOK.install()?);
    mdbook.arg("build").arg(&directory);
    cargo::run(mdbook)?;

    let site = directory.join("book");
    for file in links::check(cargo::root(), &site, &pages)? {
        let content = std::fs::read(cargo::root().join(&file));
        write(&site.join(&file), content.with_context(|| format!("cannot read {file:?}"))?)?;
    }
    println!("{} pages: {}", pages.len(), site.join("index.html").display());
    Ok(())
}

/// Generates the text to append to each reference page, and checks the `mezzo` commands on the
/// `listed` pages. With `runs_samples`, also runs the commands in the tutorial and the guides.
fn generate(
    binaries: &Path,
    listed: &[&Path],
    runs_samples: bool,
) -> Result<BTreeMap<PathBuf, String>> {
    let master = Catalog::read(MASTER)?;
    let agent = Catalog::read(AGENT)?;
    let scheduler = Catalog::parse(&read_source(MARATHON)?)?.table();
    let services = Catalog::parse(&read_source(SERVICES)?)?.table();
    let router = Catalog::parse(&read_source(ROUTER)?)?.table();
    let metrics = format!(
        "\n## Master\n{}\n## Agent\n{}\n## App scheduler\n{scheduler}\n## Service scheduler\n{services}\n## Router\n{router}",
        master.table(),
        agent.table()
    );
    alerts::check_names(&metrics)?;

    let commands = reference::commands(&binaries.join("mezzo"), &[])?;
    reference::check_recorded_commands(&commands)?;
    command_lines::check(&commands, listed)?;

    let pages = [
        ("calls", reference::calls()?),
        ("reasons", reference::reasons()?),
        ("permissions", reference::permissions()?),
        ("metrics", metrics),
    ];

    if runs_samples {
        let scrapes =
            tutorial::run(binaries).context("the commands in docs/get-started.md failed")?;
        master
            .check(&scrapes.master)
            .with_context(|| format!("the exported metrics do not match the file {MASTER}"))?;
        agent
            .check(&scrapes.agent)
            .with_context(|| format!("the exported metrics do not match the file {AGENT}"))?;
        samples::run(binaries)?;
    }

    let path = |name| PathBuf::from(format!("docs/reference/{name}.md"));
    Ok(pages.into_iter().map(|(name, text)| (path(name), text)).collect())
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
