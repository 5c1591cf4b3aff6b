//! An app with an instance on each of two agents, and a client beside the first instance.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{retry, scaled_timeout};

use super::client::Client;
use super::testbed::{NEAR, SERVER, Testbed};

const CALL_TIMEOUT_S: u64 = 2;
/// Time after a deadline in which all calls must succeed.
const OBSERVATION: Duration = Duration::from_secs(2);

pub(super) struct SpreadApp {
    client: Client,
    /// The stable address, which works while the client's agent is down.
    address: String,
}

impl SpreadApp {
    pub(super) fn deploy(bed: &mut Testbed) -> Result<Self> {
        let flags = "--instances 2 --constraint hostname:UNIQUE --min-healthy-time 0s --wait";
        bed.run_with_command(&format!("app create api --image {} {flags}", bed.busybox), &SERVER)?;
        let client = bed.client("shop", NEAR, "--network cluster")?;
        let lookup = "python3 -c 'import socket; print(socket.gethostbyname(\"api\"))'";
        let address = retry("the stable address", || client.run(lookup))?;

        let app = Self { client, address };
        app.wait_for_both_instances()?;
        Ok(app)
    }

    pub(super) fn wait_for_both_instances(&self) -> Result<()> {
        let mut names = BTreeSet::new();
        retry("answers of both instances", || {
            names.insert(self.client.page(&format!("{}/name", self.address))?);
            ensure!(names.len() == 2, "only {names:?} has answered");
            Ok(())
        })
    }

    /// Calls the app, and fails if a call fails that starts later than `deadline_s` from now.
    pub(super) fn check_recovers_within(&self, deadline_s: u64) -> Result<()> {
        let now_s = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs_f64();
        let deadline = scaled_timeout(deadline_s);
        let failed = self.client.run(&format!(
            "python3 -c '{}' http://{} {} {}",
            include_str!("calls.py"),
            self.address,
            (deadline + OBSERVATION).as_secs(),
            scaled_timeout(CALL_TIMEOUT_S).as_secs(),
        ))?;

        if let Some(last) = failed.split_whitespace().next_back() {
            let elapsed_s = last.parse::<f64>()? - now_s;
            println!("the last failed call started after {elapsed_s:.1} s");
            ensure!(elapsed_s < deadline.as_secs_f64(), "calls still fail after {elapsed_s:.1} s");
        }
        Ok(())
    }

    /// Fails if any call fails during `action`.
    pub(super) fn load(&self, action: impl FnOnce() -> Result<()>) -> Result<()> {
        self.client.load(&self.address, action)
    }
}
