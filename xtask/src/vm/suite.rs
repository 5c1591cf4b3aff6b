//! The tests that run in the virtual machine, using binaries built on the host.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::guest::Guest;
use super::machine::Machine;
use super::quoted;
use crate::architecture::Architecture;
use crate::scope::Scope;
use crate::{cargo, nextest};

/// Time limit of the whole suite, including the boot.
const LIMIT: Duration = Duration::from_secs(3 * 3600);
/// Time limit of one test binary.
const PROGRAM_LIMIT_S: u32 = 5400;
/// Factor for the tests' timeouts, because the processor may be emulated.
const TIME_SCALE: &str = "5";

/// A test that runs alone, because other processes spoil its measurement.
const MEASURING_TEST: &str = "counting::processor_time_agrees_with_the_controller";

/// A selection of tests from one test binary.
struct TestSelection {
    /// The binary's name in nextest: `PACKAGE` for unit tests, or `PACKAGE::TEST`.
    binary_id: &'static str,
    /// Test name filters. An empty list selects all tests.
    names: &'static [&'static str],
}

const SELECTIONS: &[TestSelection] = &[
    // Tests of the eBPF programs.
    TestSelection { binary_id: "mezzo-agent-accounting::kernel", names: &[MEASURING_TEST] },
    TestSelection { binary_id: "mezzo-agent-accounting::kernel", names: &[] },
    // Tests of limits, kills and usage, with all controllers in the cgroup v2 hierarchy.
    TestSelection {
        binary_id: "mezzo-agent-containerizer",
        names: &[
            "accounts::",
            "cgroups::",
            "isolators::",
            "kernel_tests::",
            "launch::",
            "launch_limits::",
            "user_namespace::",
            "visibility::",
        ],
    },
    // Tests of the nftables rules and bandwidth limits, which must work on an older kernel too.
    TestSelection {
        binary_id: "mezzo-agent-network::kernel",
        names: &["bridge::", "reloads::", "attacks::", "host_addresses::", "cluster::"],
    },
    // End-to-end tests, except those with many tasks, which take minutes under emulation.
    TestSelection {
        binary_id: "mezzo-tests-e2e::e2e",
        names: &[
            "tasks::gpus::",
            "tasks::resize::cgroups_",
            "exec::commands::command_has_the_context",
            "images::cgroups::",
            "images::views::pauses::",
            "pods::exceeded_memory_limit",
            "nested::confinement::limits_of_the_task",
            "nested::lifecycle::nested_containers",
            "diagnostics::host::finds_detached_",
            "diagnostics::host::finds_missing_",
            "diagnostics::host::leaves_network_",
            "disks::io_limits::",
            "guards::",
            "lending::cgroups::",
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
    // These tests use fixed ports, so each needs a process and a network namespace of its own.
    TestSelection { binary_id: "mezzo-tests-e2e::e2e", names: &["apps::instances::resident_app"] },
    TestSelection {
        binary_id: "mezzo-tests-e2e::e2e",
        names: &["networks::bridge::checks_and_accounting"],
    },
    TestSelection {
        binary_id: "mezzo-tests-e2e::e2e",
        names: &["services::packages::example_keeps"],
    },
    // Tests that run only here, because not every kernel has project quotas.
    TestSelection { binary_id: "mezzo-tests-e2e::e2e", names: &["disks::project_quotas::"] },
];

/// Runs the demo and the built tests in a single boot. With `filters`, runs only the tests whose
/// names contain a filter; the name of the demo is `demo`.
///
/// # Errors
/// When the virtual machine or a test fails, or no test is selected.
pub fn run(filters: &[String]) -> Result<()> {
    let mut list = nextest::command("list", &Scope::Workspace)?;
    list.arg("--message-format=json");
    let list: Value =
        serde_json::from_str(&cargo::read(list)?).context("nextest printed invalid JSON")?;

    let mut commands = Vec::new();
    if matches_any("demo", filters) {
        let binaries = cargo::binaries()?;
        commands.push(demo_step(&binaries.join("xtask"), &binaries));
    }
    for selection in SELECTIONS {
        commands.extend(selection.command(&list, filters)?);
    }
    ensure!(!commands.is_empty(), "no test of the suite matches {filters:?}; see {}", file!());
    run_steps(Architecture::Amd64, &commands)
}

/// Boots a machine, and runs each [`step`], also after a failure.
///
/// # Errors
/// When the virtual machine or a step fails.
pub(super) fn run_steps(architecture: Architecture, steps: &[String]) -> Result<()> {
    let commands = steps.concat();
    let script =
        format!("export MEZZO_TEST_TIME_SCALE={TIME_SCALE}\nfailed=0\n{commands}exit $failed");
    match Machine::new(Guest::prepare(architecture)?).run(&script, LIMIT)? {
        0 => Ok(()),
        code => bail!("tests failed in the virtual machine (code {code}); see above"),
    }
}

impl TestSelection {
    /// Returns the shell code that runs the selected tests in nextest's `list`, or `None` if
    /// `filters` match no test.
    fn command(&self, list: &Value, filters: &[String]) -> Result<Option<String>> {
        let TestSelection { binary_id, names } = *self;
        let binary = &list["rust-suites"][binary_id];
        let (Some(path), Some(directory), Some(tests)) = (
            binary["binary-path"].as_str(),
            binary["cwd"].as_str(),
            binary["testcases"].as_object(),
        ) else {
            bail!("nextest lists no test binary {binary_id}; update the list in {}", file!());
        };
        for name in names {
            // A renamed test must not be skipped silently.
            if !tests.keys().any(|test| test.contains(name)) {
                bail!("{binary_id} has no test '{name}'; update the list in {}", file!());
            }
        }

        let mut selected = Vec::from_iter(tests.keys().map(String::as_str));
        selected.retain(|test| matches_any(test, names) && matches_any(test, filters));
        // The tests of the suite `stress` would take many minutes on an emulated processor.
        selected.retain(|test| !test.contains("stress::"));
        if !names.contains(&MEASURING_TEST) {
            selected.retain(|test| !test.contains(MEASURING_TEST));
        }
        if selected.is_empty() {
            return Ok(None);
        }

        let wrapper =
            quoted(&cargo::root().join("tests/harness/src/private_network.sh").to_string_lossy());
        let command = format!("{wrapper} {} --exact {}", quoted(path), selected.join(" "));
        Ok(Some(step(binary_id, directory, &command)))
    }
}

/// Returns whether `name` contains one of the `filters`. An empty list matches every name.
fn matches_any(name: &str, filters: &[impl AsRef<str>]) -> bool {
    filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_ref()))
}

/// Returns the [`step`] that runs the demo with the programs in the directory `binaries`.
pub(super) fn demo_step(xtask: &Path, binaries: &Path) -> String {
    let xtask = quoted(&xtask.to_string_lossy());
    let binaries = quoted(&binaries.to_string_lossy());
    // With `CI=true`, the demo fails instead of leaving a scenario out.
    step("demo", ".", &format!("env CI=true {xtask} demo --binaries {binaries}"))
}

/// Returns shell code that runs `command` in `directory` with a time limit, and sets `failed` if it
/// fails.
pub(super) fn step(title: &str, directory: &str, command: &str) -> String {
    let directory = quoted(directory);
    format!(
        "echo; echo '== {title}'; cd {directory}\n\
         timeout --kill-after=10 {PROGRAM_LIMIT_S} {command} || {{ echo \"ended with $?\"; failed=1; }}\n"
    )
}
