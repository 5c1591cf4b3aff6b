//! `builds`: the time of `mezzo images build`, against BuildKit on the same machine.
//!
//! Both build one Dockerfile in turns, after a round that fills their caches, and end with a
//! compressed image in their store. The Dockerfile copies files of 1 kB, and runs a command before
//! and after that copy. The goal is BuildKit's time. The benchmark needs micromamba and Go.

use std::fs;
use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use mezzo_tests_harness::{BuildKit, Machine, Registry};
use tempfile::TempDir;

use crate::conditions::Conditions;
use crate::deploy::start_cluster;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

const ROUNDS: usize = 5;
const APP_FILES: usize = 500;
const MANY_FILES: usize = 50_000;
const FILES_PER_DIRECTORY: usize = 50;
/// Size of each file, which is about that of a module in JavaScript.
const FILE_BYTES: usize = 1000;

/// The usual order: the dependencies stay in the cache, and a command follows the sources.
const DOCKERFILE: &str = "FROM busybox
WORKDIR /app
COPY requirements.txt .
RUN cp requirements.txt /installed
COPY . .
RUN cp index.html /compiled
";

/// The way in which the sources differ between two rounds.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    Nothing,
    OneLine,
    AllFiles,
}

/// The name of each result, its number of files, its change and its description.
const CASES: [(&str, usize, Change, &str); 4] = [
    ("builds/unchanged", APP_FILES, Change::Nothing, "unchanged sources"),
    ("builds/changed-line", APP_FILES, Change::OneLine, "one changed line"),
    ("builds/many-files", MANY_FILES, Change::AllFiles, "new sources"),
    ("builds/many-files-unchanged", MANY_FILES, Change::Nothing, "unchanged sources"),
];

/// Runs `builds`.
///
/// # Errors
/// A system cannot be installed or started, or a build fails.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 1 } else { ROUNDS };
    let registry = Registry::start()?;
    registry.push_busybox("library/busybox", "", &["--config.env=PATH=/bin"])?;

    let settings = TempDir::new()?;
    let cluster = start_cluster(&registry, &settings.path().join("hosts"))?;
    let machine = &cluster.first;
    let buildkit = BuildKit::start(machine, &registry)?;

    for (name, files, change, description) in CASES {
        let conditions = Conditions::now()?;
        let (ours, theirs) = compare(machine, &buildkit, files, change, rounds)?;
        let baseline = Baseline::paired(&ours, &theirs);
        report(Measurement {
            name,
            value: median(&ours),
            unit: "s",
            goal: Some(Goal::AtMost((baseline.value * 100.0).round() / 100.0)),
            baseline: Some(baseline),
            conditions,
            note: format!(
                "`mezzo images build` with {description} of {files} files; baseline: `buildctl \
                 build` into BuildKit's store; median, n = {rounds}"
            ),
        });
    }
    Ok(())
}

/// Returns the seconds of Mezzo and of BuildKit in each round, after a round that fills the caches.
fn compare(
    machine: &Machine,
    buildkit: &BuildKit,
    files: usize,
    change: Change,
    rounds: usize,
) -> Result<(Vec<f64>, Vec<f64>)> {
    let sources = TempDir::new_in(machine.directory())?;
    let path = sources.path().display();
    let our_command = format!("mezzo images build '{path}' --name web --role shop");
    let their_command = format!(
        "{} build --frontend dockerfile.v0 --local context='{path}' --local dockerfile='{path}' \
         --output type=image,name=web,compression=zstd",
        buildkit.client()
    );
    let time = |command: &str| -> Result<f64> {
        // Neither system pays for the writes of the other.
        machine.script("sync")?;
        let begin = Instant::now();
        machine.script(command)?;
        Ok(begin.elapsed().as_secs_f64())
    };

    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for round in 0..=rounds {
        let version = format!("round {round} in {path}\n");
        if round == 0 || change == Change::AllFiles {
            write_sources(sources.path(), files, &version)?;
        }
        if round == 0 || change != Change::Nothing {
            fs::write(sources.path().join("index.html"), version)?;
        }

        ours.push(time(&our_command)?);
        theirs.push(time(&their_command)?);
    }
    Ok((ours.split_off(1), theirs.split_off(1)))
}

fn write_sources(directory: &Path, files: usize, version: &str) -> Result<()> {
    fs::write(directory.join("Dockerfile"), DOCKERFILE)?;
    fs::write(directory.join("requirements.txt"), "none\n")?;

    for number in 0..files {
        let package = directory.join(format!("modules/{}", number / FILES_PER_DIRECTORY));
        let line = format!("file {number} of {version}");
        fs::create_dir_all(&package)?;
        fs::write(package.join(format!("{number}.js")), line.repeat(FILE_BYTES / line.len()))?;
    }
    Ok(())
}
