//! The tests that run in the virtual machine, using binaries built on the host.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::kernel::Kernel;
use super::machine::Machine;
use super::quoted;
use crate::{cargo, host};

/// Time limit of the whole suite, including the boot.
const LIMIT: Duration = Duration::from_secs(1500);
/// Time limit of one test binary.
const PROGRAM_LIMIT_S: u32 = 900;
/// Factor for the tests' timeouts, because the processor may be emulated.
const TIME_SCALE: &str = "5";

/// A selection of tests from one test binary.
struct TestSelection {
    package: &'static str,
    /// Name of the cargo target: an integration test or the library.
    target: &'static str,
    /// Test name filters. An empty list selects all tests.
    names: &'static [&'static str],
}

const SELECTIONS: &[TestSelection] = &[
    // Tests of the eBPF programs.
    TestSelection { package: "mezzo-agent-accounting", target: "kernel", names: &[] },
    // Tests of limits, kills and usage, with all controllers in the cgroup v2 hierarchy.
    TestSelection {
        package: "mezzo-agent-containerizer",
        target: "mezzo_agent_containerizer",
        names: &["accounts::", "cgroups::", "isolators::", "kernel_tests::", "launch::"],
    },
    // End-to-end tests, except those with many tasks, which take minutes under emulation.
    TestSelection {
        package: "mezzo-tests",
        target: "e2e",
        names: &[
            "gpus::",
            "guards::",
            "survival::",
            "lifecycle::cpu_limit",
            "lifecycle::killed_task",
            "lifecycle::memory_limit",
            "lifecycle::time_limit",
            "lifecycle::exit_codes",
            "lifecycle::environment",
            "usage::",
        ],
    },
];

/// Builds the tests and runs them in a single boot.
///
/// # Errors
/// When the build, the virtual machine or a test fails.
pub fn run() -> Result<()> {
    host::prepare_to_test()?;
    host::prepare_machine()?;
    let programs = programs()?;
    let mut script = String::from("failed=0\n");
    for selection in SELECTIONS {
        let key = (selection.package.to_owned(), selection.target.to_owned());
        let (path, directory) = programs.get(&key).with_context(|| {
            format!(
                "cargo did not build the test binary {} of package {}",
                selection.target, selection.package
            )
        })?;
        check_names(path, selection.names)?;
        writeln!(script, "cd {}", quoted(&directory.display().to_string()))?;
        writeln!(script, "echo; echo '== {}, {}'", selection.package, selection.target)?;
        write!(script, "timeout --kill-after=10 {PROGRAM_LIMIT_S} ")?;
        write!(script, "{}", quoted(&path.display().to_string()))?;
        for name in selection.names {
            write!(script, " {}", quoted(name))?;
        }
        writeln!(script, " || {{ echo \"ended with $?\"; failed=1; }}")?;
    }
    writeln!(script, "exit $failed")?;
    let line = format!("export MEZZO_TEST_TIME_SCALE={TIME_SCALE}\n{script}");
    match Machine::new(Kernel::prepare()?).run(&line, LIMIT)? {
        0 => Ok(()),
        code => bail!("tests failed in the virtual machine (code {code}); see above"),
    }
}

/// Checks that each filter matches a test, so that a renamed test is not silently skipped.
fn check_names(program: &Path, names: &[&str]) -> Result<()> {
    let mut list = Command::new(program);
    list.arg("--list");
    let tests = cargo::read(list)?;
    for name in names {
        if !tests.lines().any(|line| line.ends_with(": test") && line.contains(name)) {
            bail!("{program:?} has no test '{name}'; update the list in xtask/src/vm/suite.rs");
        }
    }
    Ok(())
}

/// Returns the path and working directory of each test binary, by package and target.
fn programs() -> Result<BTreeMap<(String, String), (PathBuf, PathBuf)>> {
    // The tests also need the examples and binaries. Reuses the build of `cargo xtask test`.
    cargo::run(cargo::command(["build", "--workspace", "--all-targets", "--locked"]))?;
    let arguments =
        ["test", "--workspace", "--locked", "--no-run", "--quiet", "--message-format=json"];
    let mut programs = BTreeMap::new();
    for line in cargo::read(cargo::command(arguments))?.lines() {
        let message: serde_json::Value =
            serde_json::from_str(line).context("cargo printed invalid JSON")?;
        let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
        let Some(executable) = text(&message["executable"]) else { continue };
        if message["profile"]["test"] != true {
            continue;
        }
        let manifest = text(&message["manifest_path"]).map(PathBuf::from);
        let directory = manifest.and_then(|path| Some(path.parent()?.to_owned()));
        let package = text(&message["package_id"]).as_deref().and_then(package_name);
        let target = text(&message["target"]["name"]);
        if let (Some(directory), Some(package), Some(target)) = (directory, package, target) {
            programs.insert((package, target), (executable.into(), directory));
        }
    }
    Ok(programs)
}

/// Returns the package name in an id such as `path+file:///m/agent#mezzo-agent@0.1.0` or
/// `path+file:///m/mezzo-agent#0.1.0`.
fn package_name(id: &str) -> Option<String> {
    let (path, version) = id.rsplit_once('#')?;
    let name = match version.split_once('@') {
        Some((name, _)) => name,
        None => path.rsplit('/').next()?,
    };
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::package_name;

    #[test]
    fn parses_both_package_id_formats() {
        let name = |id| package_name(id).expect("the package id should have a name");
        assert_eq!(name("path+file:///m/agent#mezzo-agent@0.1.0"), "mezzo-agent");
        assert_eq!(name("path+file:///m/xtask#0.1.0"), "xtask");
    }
}
