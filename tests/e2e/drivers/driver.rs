//! Controls `scheduler.py`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context, Result};
use mezzo_tests_harness::{LIBMESOS_INSTALLER, installed, python_with_libmesos, scaled_timeout};

pub(super) struct Driver {
    process: Child,
    lines: Receiver<String>,
    /// Lines that the test has not asked for yet.
    skipped: Vec<String>,
}

impl Driver {
    /// Starts a driver. `arguments` are those of the script's function `start`.
    pub(super) fn start(master: &str, arguments: &str) -> Result<Driver> {
        let mut python = python_with_libmesos(&installed("libmesos", LIBMESOS_INSTALLER.as_ref())?);
        python.args(["-c", include_str!("scheduler.py"), master]);
        let mut process = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

        let output = BufReader::new(process.stdout.take().context("stdout is not piped")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });

        let mut driver = Driver { process, lines, skipped: Vec::new() };
        driver.run(&format!("start({arguments})"))?;
        Ok(driver)
    }

    pub(super) fn run(&mut self, statement: &str) -> Result<&mut Self> {
        writeln!(self.process.stdin.as_ref().context("stdin is not piped")?, "{statement}")?;
        Ok(self)
    }

    /// Waits for a callback whose line starts with `prefix`, and returns the rest of that line.
    pub(super) fn until(&mut self, prefix: &str) -> Result<String> {
        loop {
            if let Some(index) = self.skipped.iter().position(|line| line.starts_with(prefix)) {
                return Ok(self.skipped.remove(index)[prefix.len()..].trim().to_owned());
            }
            let line = self.lines.recv_timeout(scaled_timeout(60));
            self.skipped
                .push(line.with_context(|| format!("no '{prefix}' in {:#?}", self.skipped))?);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}
