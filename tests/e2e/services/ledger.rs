//! An independent client that writes during a test; see `ledger.py`.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use mezzo_tests_harness::ServiceTestbed;
use serde_json::json;

use super::certificates;

pub struct Ledger {
    pub service: String,
    client: Child,
}

impl Ledger {
    /// Runs `script` of this directory, and waits for the first writes.
    pub fn start(
        cluster: &impl ServiceTestbed,
        service: &str,
        python: &Path,
        script: &str,
    ) -> Result<Ledger> {
        let mut command = Command::new(python);
        command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("services").join(script));
        command.env("TRUSTED_FILE", certificates::trusted_file(cluster));
        let client =
            cluster.as_client(|| command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn())?;
        let mut ledger = Ledger { service: service.to_owned(), client };
        ledger.progress(cluster)?;
        Ok(ledger)
    }

    /// Waits until further writes are acknowledged. Returns the number of all acknowledged writes.
    pub fn progress(&mut self, cluster: &impl ServiceTestbed) -> Result<usize> {
        self.request(cluster, "progress")
    }

    /// Runs `mezzo service LINE`, and waits for the end of all plans and for further writes.
    pub fn operate(&mut self, cluster: &impl ServiceTestbed, line: &str) -> Result<usize> {
        cluster.mezzo(&format!("service {line}"))?;
        cluster.wait_until_ready(&self.service)?;
        self.progress(cluster)
    }

    /// Checks that all acknowledged records exist, and that the check notices a deleted record.
    pub fn verify(mut self, cluster: &impl ServiceTestbed) -> Result<()> {
        let count = self.request(cluster, "verify")?;
        eprintln!("{} has kept all {count} acknowledged records", self.service);
        Ok(())
    }

    fn request(&mut self, cluster: &impl ServiceTestbed, command: &str) -> Result<usize> {
        let request = json!([command, cluster.endpoints(&self.service)?]);
        writeln!(self.client.stdin.as_mut().context("no stdin")?, "{request}")?;
        let mut line = String::new();
        BufReader::new(self.client.stdout.as_mut().context("no stdout")?).read_line(&mut line)?;
        line.trim().parse().with_context(|| {
            format!("the client failed or timed out in `{command}`\n{}", cluster.logs())
        })
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.client.kill().and_then(|()| self.client.wait());
    }
}
