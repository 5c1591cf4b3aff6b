//! `cargo xtask bench`: runs the benchmarks, and keeps the latest result of each in
//! `benches/benchmarks.jsonl`.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::packages::{
    ALERTING, ARCHIVING, BENCHMARKS, BROWSER, BUILDS, CLIENTS, DOCKER, EXAMPLES, GO, IMAGES,
    LIBMESOS, PODMAN, POSTGRES, SLURM,
};
use crate::{cargo, host, provenance, web};

const RESULTS_FILE: &str = "benches/benchmarks.jsonl";

/// The package of the benchmarks, and the packages of the programs that they start.
pub const BENCHES: &str = "mezzo-benches";
pub const PROGRAMS: &[&str] = &[
    "mezzo",
    "mezzo-agent-backup",
    "mezzo-agent-build",
    "mezzo-agent-launcher",
    "mezzo-agent-simulated",
    "mezzo-jni",
];

/// Benchmarks that need no other binaries.
const STANDALONE: [&str; 2] = ["allocator", "log"];

/// The Cargo profile of the Debian package.
const RELEASE_PROFILE: &str = "release";
/// The Cargo profile without link-time optimisation and debug information, which builds much
/// faster.
const DEFAULT_PROFILE: &str = "optimized";

#[derive(clap::Args)]
pub struct Options {
    /// Benchmarks to run [default: all]
    names: Vec<String>,
    /// Run fewer rounds and do not store the results
    #[arg(long)]
    quick: bool,
    /// Build as for the Debian package, which takes much longer; needed to replace the results of a
    /// release build
    #[arg(long)]
    release: bool,
    /// Only compare with another build of `mezzo`, which needs its `mezzo-launcher` beside it; for
    /// one of `launch` (the default), `launch/recovery`, `api/scale`, `default-app`, `failover` and
    /// `router`
    #[arg(long, value_name = "PROGRAM", conflicts_with = "quick")]
    against: Option<PathBuf>,
    /// Size of the data in the benchmark `backups`, in MiB; the results are only printed [default:
    /// 2048]
    #[arg(long, value_name = "NUMBER", conflicts_with = "against")]
    backup_mib: Option<u64>,
    /// Also write the results to this file as JSON Lines
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// # Errors
/// When building or a bench fails, or a result cannot be read or written.
pub fn run(options: &Options) -> Result<()> {
    let Options { names, quick, release, against, backup_mib, json } = options;
    let runs = |bench: &str| {
        against.is_none() && (names.is_empty() || names.iter().any(|name| name == bench))
    };
    if runs("default-app") || runs("deploy") {
        host::prepare(&[DOCKER])?;
    }
    if runs("apps") || runs("apps/notify") {
        host::prepare(&[ALERTING])?;
    }
    if runs("backups") {
        host::prepare(&[ARCHIVING])?;
    }
    if runs("builds") {
        host::prepare(&[BUILDS, GO])?;
    }
    if runs("gangs") {
        host::prepare(&[SLURM])?;
    }
    if runs("postgres") || runs("postgres/failover") || runs("postgres/throughput") {
        host::prepare(&[POSTGRES])?;
    }
    if runs("web") {
        host::prepare_to_test(&[PODMAN, LIBMESOS, BENCHMARKS, CLIENTS, BROWSER])?;
        web::prepare()?;
    } else {
        host::prepare(&[EXAMPLES, IMAGES, PODMAN, LIBMESOS, BENCHMARKS])?;
    }

    let profile = if *release { RELEASE_PROFILE } else { DEFAULT_PROFILE };
    let origin = [
        ("profile", profile.to_owned()),
        ("commit", provenance::commit(&[RESULTS_FILE])?),
        ("date", provenance::utc_now("%Y-%m-%d")?),
        ("kernel", provenance::kernel()?),
    ];

    let arguments = ["build", "--locked", "--profile", profile];
    let mut build =
        if *release { cargo::release_command(arguments) } else { cargo::command(arguments) };
    // Build only these packages: a workspace build would enable test-only features.
    let is_standalone =
        !names.is_empty() && names.iter().all(|name| STANDALONE.contains(&name.as_str()));
    let programs = if is_standalone { &[] } else { PROGRAMS };
    build.args(["--package", BENCHES]);
    build.args(programs.iter().flat_map(|package| ["--package", package]));
    cargo::compile(build)?;

    let program = cargo::target()?.join(profile).join("mezzo-benches");
    let mut benches = cargo::in_workspace(&program);
    match against {
        Some(other) => benches.arg("against").arg(std::path::absolute(other)?).args(names),
        None => benches.args(quick.then_some("--quick")).args(names),
    };
    benches.args(backup_mib.map(|size| format!("--backup-mib={size}")));
    benches.env("MEZZO_BENCH_PROFILE", profile).stdout(Stdio::piped());

    let program_path = program.display();
    let mut child = benches.spawn().with_context(|| format!("cannot start {program_path}"))?;
    let output = child.stdout.take().context("the stdout of the benchmarks is not piped")?;

    let mut results = Vec::new();
    for line in BufReader::new(output).lines() {
        let line = line.context("cannot read the benchmark output")?;
        let mut result: Value = serde_json::from_str(&line)
            .with_context(|| format!("a benchmark printed invalid JSON: {line}"))?;
        for (column, value) in &origin {
            result[*column] = value.as_str().into();
        }
        println!("{}", row(&result));
        results.push(result);
    }
    let status = child.wait().context("cannot wait for the benchmarks")?;

    // Keep the results so far, even if a later benchmark failed.
    if let Some(file) = json {
        write(file, &json_lines(&results))?;
    }
    if !quick && against.is_none() && backup_mib.is_none() {
        store_results(results)?;
    }
    if !status.success() {
        bail!("the benchmarks failed with {status}");
    }
    Ok(())
}

fn store_results(new: Vec<Value>) -> Result<()> {
    let results = latest(stored_results()?.into_iter().chain(new));
    write(&cargo::root().join(RESULTS_FILE), &json_lines(&results))
}

/// Returns the manual's page with all results.
///
/// # Errors
/// When the results cannot be read.
pub fn results_page() -> Result<String> {
    Ok(page(stored_results()?.iter()))
}

fn stored_results() -> Result<Vec<Value>> {
    let text = match std::fs::read_to_string(cargo::root().join(RESULTS_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error).with_context(|| format!("cannot read {RESULTS_FILE}")),
    };
    let results: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    results.with_context(|| format!("{RESULTS_FILE} contains invalid JSON"))
}

/// Returns the last result of each benchmark, sorted by name. Only a release build replaces the
/// result of a release build.
fn latest(results: impl IntoIterator<Item = Value>) -> Vec<Value> {
    let is_release = |result: &Value| result["profile"] == RELEASE_PROFILE;
    let mut latest = BTreeMap::new();
    for result in results {
        let name = text(&result["name"]);
        if latest.get(&name).is_some_and(is_release) && !is_release(&result) {
            println!("{name}: keeping the published result; use --release to replace it");
        } else {
            latest.insert(name, result);
        }
    }
    latest.into_values().collect()
}

fn json_lines(results: &[Value]) -> String {
    results.iter().map(|result| format!("{result}\n")).collect()
}

fn page<'a>(results: impl Iterator<Item = &'a Value>) -> String {
    let mut page = String::from(
        "# Benchmarks\n\n\
         These are the latest results of `cargo xtask bench`.\n\
         [Performance](performance.md) explains the benchmarks and the missed goals.\n\n\
         - *Value* is Mezzo's result, and *Goal* its target. Some goals are derived from the baseline.\n\
         - *Baseline* is the result of a competitor or of a *floor*, a minimal program that does only the unavoidable\n  \
         work. Each round of a run measures both Mezzo and the baseline.\n\
         - *Ratio* is Mezzo's result divided by the baseline's. The table shows the median of the rounds' ratios, which\n  \
         can differ from *Value* divided by *Baseline*.\n\
         - The unit *x floor* means Mezzo's result divided by the floor's. Lower is better for times, and higher is\n  \
         better for rates.\n\
         - Rows that compare times with and without eBPF show the median of the rounds' differences. Subtracting the\n  \
         two times in the note can give another result.\n\
         - The unit *x* is a slowdown: the time with a feature or an extra load, divided by the time without it.\n\
         - *Profile* is the [build profile](../develop/decisions.md). `cargo xtask bench --release` reproduces the\n  \
         rows of the profile `release`.\n\
         - *Class* is the benchmark's Linux CPU scheduling class. *Load* is the machine's one-minute load average when\n  \
         the measurement began, including the benchmark's own work.\n\
         - *Commit*, *Date* and *Kernel* say what was measured, and when.\n\
         - In units and notes, *us* means microseconds, *p90* and *p99* are percentiles, and *PSS* (proportional set\n  \
         size) is resident memory with shared pages divided among the processes that share them. *ACCEPT* is the call\n  \
         with which a framework launches tasks. An *allocation cycle* is one pass in which the master turns free\n  \
         resources into offers.\n\n\
         | Bench | Value | Unit | Goal | Met | Baseline | Ratio | Profile | Class | Load | Commit | Date | Kernel | Note |\n\
         |---|---:|---|---|---|---:|---:|---|---|---:|---|---|---|---|\n",
    );

    for result in results {
        let columns = [
            "name", "value", "unit", "goal", "met", "baseline", "ratio", "profile", "class",
            "load", "commit", "date", "kernel", "note",
        ];
        let cells = columns.map(|column| text(&result[column]).replace('|', "\\|"));
        // Writing to a string does not fail.
        let _ = writeln!(page, "| {} |", cells.join(" | "));
    }
    page
}

fn row(result: &Value) -> String {
    let [name, value, unit] = ["name", "value", "unit"].map(|column| text(&result[column]));
    let mut row = format!("{name:<44} {value:>10} {unit:<8}");
    for column in ["goal", "met", "baseline", "ratio", "profile", "class", "load", "note"] {
        if !result[column].is_null() {
            let _ = write!(row, "  {column} {}", text(&result[column]));
        }
    }
    row
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Bool(true) => "yes".to_owned(),
        Value::Bool(false) => "no".to_owned(),
        Value::Number(number) => match number.as_f64() {
            Some(float) if number.is_f64() => format!("{float:.3}"),
            _ => number.to_string(),
        },
        other => other.to_string(),
    }
}

fn write(file: &Path, content: &str) -> Result<()> {
    std::fs::write(file, content).with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_result_as_table_row() {
        let result = serde_json::json!({
            "name": "launch/accept-to-running", "value": 4.25, "unit": "ms", "goal": "< 10",
            "met": true, "baseline": 1, "ratio": null, "class": "FIFO", "load": 0.5,
            "note": "p50 | idle", "profile": "release", "commit": "72862044", "date": "2026-12-31",
            "kernel": "6.1.0",
        });

        let page = page([&result].into_iter());
        let last = page.lines().last().unwrap();
        assert_eq!(
            last,
            "| launch/accept-to-running | 4.250 | ms | < 10 | yes | 1 |  | release | FIFO | 0.500 | 72862044 | 2026-12-31 | 6.1.0 | p50 \\| idle |"
        );
        assert!(
            row(&result)
                .contains("met yes  baseline 1  profile release  class FIFO  load 0.500  note p50")
        );
    }

    #[test]
    fn only_release_result_replaces_release_result() {
        let result =
            |profile, value| serde_json::json!({"name": "a", "profile": profile, "value": value});
        for (old, new, expected) in [
            (RELEASE_PROFILE, DEFAULT_PROFILE, "old"),
            (RELEASE_PROFILE, RELEASE_PROFILE, "new"),
            (DEFAULT_PROFILE, RELEASE_PROFILE, "new"),
            (DEFAULT_PROFILE, DEFAULT_PROFILE, "new"),
        ] {
            let results = latest([result(old, "old"), result(new, "new")]);
            assert_eq!(results.len(), 1);
            assert_eq!(results[0]["value"], expected, "{new} after {old}");
        }
    }
}
