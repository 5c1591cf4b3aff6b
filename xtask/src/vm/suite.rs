//! The tests that run in the virtual machine, using binaries built on the host.

use std::fmt::Write;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::kernel::Kernel;
use super::machine::Machine;
use super::quoted;
use crate::{cargo, host, nextest};

/// Time limit of the whole suite, including the boot.
const LIMIT: Duration = Duration::from_secs(5400);
/// Time limit of one test binary.
const PROGRAM_LIMIT_S: u32 = 2400;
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
    TestSelection { binary_id: "mezzo-agent-network::kernel", names: &["bridge::", "attacks::"] },
    // End-to-end tests, except those with many tasks, which take minutes under emulation.
    TestSelection {
        binary_id: "mezzo-tests::e2e",
        names: &[
            "tasks::gpus::",
            "tasks::resize::cgroups_",
            "exec::commands::command_has_the_context",
            "images::cgroups::",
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
    // Tests that run only here, because not every kernel has project quotas.
    TestSelection { binary_id: "mezzo-tests::e2e", names: &["disks::project_quotas::"] },
];

/// Builds the tests and runs them in a single boot.
///
/// # Errors
/// When the build, the virtual machine or a test fails.
pub fn run() -> Result<()> {
    host::prepare_to_test()?;
    host::prepare_machine()?;
    cargo::build_all()?;
    let mut list = nextest::command("list")?;
    list.arg("--message-format=json");
    let list: Value =
        serde_json::from_str(&cargo::read(list)?).context("nextest printed invalid JSON")?;
    let mut script = String::from("failed=0\n");
    for TestSelection { binary_id, names } in SELECTIONS {
        let binary = &list["rust-suites"][binary_id];
        let (Some(path), Some(directory), Some(tests)) = (
            binary["binary-path"].as_str(),
            binary["cwd"].as_str(),
            binary["testcases"].as_object(),
        ) else {
            bail!("nextest lists no test binary {binary_id}; update the list in {}", file!());
        };
        writeln!(script, "cd {}", quoted(directory))?;
        writeln!(script, "echo; echo '== {binary_id}'")?;
        write!(script, "timeout --kill-after=10 {PROGRAM_LIMIT_S} {}", quoted(path))?;
        if !names.contains(&MEASURING_TEST) {
            write!(script, " --skip {MEASURING_TEST}")?;
        }
        for name in *names {
            // A renamed test must not be skipped silently.
            if !tests.keys().any(|test| test.contains(name)) {
                bail!("{binary_id} has no test '{name}'; update the list in {}", file!());
            }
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
