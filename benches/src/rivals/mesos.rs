//! Mesos: the real master and agent, in one process.
//!
//! Both come from Mesos' Python package, which lacks the two programs that the agent starts for
//! each task. `containerizer` and `executor` are minimal substitutes for those programs.
//!
//! So the figures are not those of a complete installation. The substitutes do not load Mesos'
//! large library, and their memory is not counted: a complete Mesos launches more slowly, and adds
//! an executor for each task. On the other hand, the Python interpreter adds to Mesos' time to the
//! first task and to its idle memory.

pub mod containerizer;
pub mod executor;

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::python_with_libmesos;
use serde_json::Value;

use super::daemon::Daemon;
use super::framework::{AGENT_RESOURCES, Framework};
use super::system::System;

/// Describes how Mesos is configured. The text appears in the note of each benchmark result.
pub const SETUP: &str =
    "Mesos 1.11 without isolation, with a substitute executor whose memory is not counted";

const ADDRESS: &str = "127.0.0.1:5050";

const FLAGS: [(&str, &str); 9] = [
    ("LIBPROCESS_PORT", "5050"),
    ("MESOS_HOSTNAME_LOOKUP", "false"),
    ("MESOS_RESOURCES", AGENT_RESOURCES),
    ("MESOS_LAUNCHER", "posix"),
    ("MESOS_ISOLATION", "posix/cpu,posix/mem"),
    ("MESOS_SYSTEMD_ENABLE_SUPPORT", "false"),
    ("MESOS_HTTP_COMMAND_EXECUTOR", "true"),
    // Shorten both intervals. Their default of one second suits large clusters but would dominate
    // the measured times.
    ("MESOS_ALLOCATION_INTERVAL", "5ms"),
    ("MESOS_REGISTRATION_BACKOFF_FACTOR", "5ms"),
];

pub struct Mesos {
    framework: Framework,
    daemon: Daemon,
}

impl Mesos {
    /// Starts the Mesos that is installed in `prefix`, and subscribes to its master.
    pub fn start(prefix: &Path) -> Result<Mesos> {
        let directory = Daemon::directory()?;
        write_substitutes(directory.path()).context("cannot write Mesos' helper programs")?;
        let mut command = python_with_libmesos(prefix);
        command.args(["-c", include_str!("mesos/cluster.py")]).envs(FLAGS);
        command.env("MESOS_LAUNCHER_DIR", directory.path());
        command.env("MESOS_WORK_DIR", directory.path().join("work"));
        let daemon = Daemon::start(&command, directory)?;
        Ok(Mesos { framework: daemon.until_ready(|| Framework::subscribe(ADDRESS))?, daemon })
    }
}

impl System for Mesos {
    fn submit(&mut self, script: &str, count: usize) -> Result<()> {
        self.framework.launch(script, count)
    }

    fn logs(&self) -> String {
        self.daemon.logs()
    }
}

/// Writes the scripts that replace Mesos' containerizer helper and executor. Each script is a
/// single `#!` line that runs this benchmark program with the script's name as the subcommand.
fn write_substitutes(directory: &Path) -> std::io::Result<()> {
    // The scripts refer to this program through a symlink, because its real path may contain spaces
    // or be too long for a `#!` line.
    let link = directory.join("mezzo-benches");
    symlink(std::env::current_exe()?, &link)?;
    for name in [containerizer::NAME, executor::NAME] {
        let script = directory.join(name);
        fs::write(&script, format!("#!{} {name}\n", link.display()))?;
        fs::set_permissions(&script, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Returns an environment variable that the agent sets for its helper programs.
fn variable(name: &str) -> Result<String> {
    std::env::var(name).with_context(|| format!("cannot read the environment variable {name}"))
}

/// Converts a `CommandInfo` that does not use a shell.
fn command(info: &Value) -> Result<Command> {
    let mut command = Command::new(info["value"].as_str().context("the command has no program")?);
    let argv = info["arguments"].as_array().context("the command has no arguments")?;
    command.args(argv.iter().skip(1).filter_map(Value::as_str));
    Ok(command)
}
