//! Simulated agents, in a process of their own.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use mezzo_tests_harness::binary;

/// Enables transparent huge pages in jemalloc, as docs/operate/install.md advises for large
/// clusters.
pub const LARGE_PAGES: (&str, &str) = ("MALLOC_CONF", "thp:always");

/// File name of the simulator.
pub const PROGRAM: &str = "mezzo-agent-simulated";

/// Timeout for all agents to register.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Settings for the simulated agents.
#[derive(Clone, Copy, Default)]
pub struct SimulatorOptions<'a> {
    pub agents: u32,
    pub resources: &'a str,
    /// Nice value, 0 to 19. Real agents run on other machines, so they should not take CPU from the
    /// master.
    pub niceness: u8,
    pub flags: &'a [String],
}

/// The simulator process, which is killed on drop.
pub struct Simulators {
    process: Child,
    /// Time from the start of the simulator until all agents were registered.
    pub registration_time: Duration,
}

impl Simulators {
    /// Starts the agents and waits until all are registered. `master` may be a list of addresses.
    /// The log file is in `directory`.
    ///
    /// # Errors
    /// The agents cannot be started, or do not register in time.
    pub fn start(master: &str, options: &SimulatorOptions<'_>, directory: &Path) -> Result<Self> {
        Self::start_program(&binary(PROGRAM)?, master, options, directory)
    }

    /// Like [`Self::start`], but `program` is the build of the simulator.
    pub fn start_program(
        program: &Path,
        master: &str,
        options: &SimulatorOptions<'_>,
        directory: &Path,
    ) -> Result<Self> {
        let SimulatorOptions { agents, resources, niceness, flags } = options;
        let begin = Instant::now();
        let mut process = Command::new("nice")
            .args(["-n", &niceness.to_string()])
            .arg(program)
            .args(["--master", master, "--agents", &agents.to_string()])
            .args(["--resources", resources, "--log-level", "warn"])
            .args(*flags)
            .env(LARGE_PAGES.0, LARGE_PAGES.1)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(File::create(directory.join(LOG)).context("cannot create the log file")?)
            .spawn()
            .context("cannot start the simulated agents")?;
        let output = process.stdout.take();
        let mut simulators = Simulators { process, registration_time: Duration::ZERO };
        let output = output.context("the stdout of the simulated agents is not piped")?;

        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut text = String::new();
            let result = BufReader::new(output).read_line(&mut text).map(|_| text);
            // Sending fails if the caller has timed out and dropped the receiver.
            sender.send(result).ok();
        });

        let first_line = receiver.recv_timeout(TIMEOUT);
        simulators.registration_time = begin.elapsed();
        match first_line {
            Ok(Ok(text)) if text.starts_with("ready ") => Ok(simulators),
            Ok(_) => bail!("the simulated agents exited before all had registered"),
            Err(_) => bail!("not all agents registered within {} s", TIMEOUT.as_secs()),
        }
    }

    pub fn pid(&self) -> Result<i32> {
        Ok(i32::try_from(self.process.id())?)
    }
}

impl Drop for Simulators {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const LOG: &str = "agents.log";

/// Returns the last ten lines of the agents' log, newest first.
pub fn log(directory: &Path) -> String {
    let log = std::fs::read_to_string(directory.join(LOG)).unwrap_or_default();
    log.lines().rev().take(10).map(|line| format!("\n  agents: {line}")).collect()
}
