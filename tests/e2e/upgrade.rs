//! The suite `upgrade`: the procedures of `docs/operate/upgrade.md`, on clusters that the
//! previous release has set up.
//!
//! - `release`: the releases, and their installation on a machine
//! - `fixture`: six machines, and the checks that they still work
//! - `workloads`: the apps, the jobs and the service that must keep running
//! - `rolling`: the upgrade, one machine at a time
//! - `compose`: the volumes of a Compose project from 0.2
//! - `way_back`: the return to the previous release

mod compose;
mod fixture;
mod release;
mod rolling;
mod way_back;
mod workloads;

use anyhow::Result;
use mezzo_tests_harness::Machine;

/// Runs a `mezzo` command, and returns its stdout. Spaces separate the arguments, and the text
/// after ` -- ` is a shell script.
fn run(machine: &Machine, line: &str) -> Result<String> {
    let arguments = match line.split_once(" -- ") {
        Some((words, script)) => Vec::from_iter(words.split(' ').chain(["--", "sh", "-c", script])),
        None => Vec::from_iter(line.split(' ')),
    };
    machine.run(&arguments)
}
