//! `cargo xtask test`: runs all checks and tests of CI.

use anyhow::Result;

use crate::steps::Steps;
use crate::{cargo, chaos, docs, ebpf, hangs, host, kills, outages, verify, vm};

/// Number of outages for `--full`: ten times the default of 44. In total, the test kills the leader 200 times, pauses a
/// master 100 times, and injects every other kind of outage ten times.
const FULL_OUTAGE_COUNT: u32 = 440;

/// Runs all steps. `full` adds the virtual machine suite and runs ten rounds of outages.
///
/// # Errors
/// When a step fails.
pub fn run(full: bool) -> Result<()> {
    let mut steps = Steps::default();
    if !steps.run("host", host::prepare_to_test) {
        return steps.finish();
    }
    verify::run_all(&mut steps);
    // Build all binaries first: the end-to-end tests start `mezzo` and `mezzo-launcher` as processes.
    let built = steps.run("build", || {
        cargo::run(cargo::command(["build", "--workspace", "--all-targets", "--locked"]))
    });
    if built {
        // Continue after a failure, so that a single run reports all failing tests.
        let arguments = ["test", "--workspace", "--locked", "--no-fail-fast"];
        steps.run("tests", || hangs::run_tests(cargo::command(arguments)));
        steps.run("docs", || docs::build(&cargo::binaries()?));
        if full {
            steps.run("virtual machine", vm::suite);
        }
        // Run the crash test twice: with a fixed seed, so that the same kills are always tested, and with a random
        // seed.
        steps.run("kills", || {
            let fixed_seed = chaos::Options { seed: Some(1), ..chaos::Options::default() };
            kills::run(&kills::Options { chaos: fixed_seed, kills: 60, release: false })?;
            kills::run(&kills::Options { kills: 40, ..kills::Options::default() })
        });
        steps.run("outages", || {
            let count = full.then_some(FULL_OUTAGE_COUNT);
            outages::run(&outages::Options { count, ..outages::Options::default() })
        });
        // The feature `deliberate-bugs` compiles in known bugs that the simulation must find. Build that test
        // separately, so that no other binary contains these bugs.
        let feature = ["--features", "mezzo-tests-sim/deliberate-bugs"];
        let arguments = ["test", "--workspace", "--locked", "--test", "deliberate_bugs"];
        steps.run("deliberate bugs", || {
            cargo::run(cargo::command(arguments.into_iter().chain(feature)))
        });
    }
    // This step comes last because it may have to install a compiler.
    steps.run("ebpf object", ebpf::check);
    steps.finish()
}
