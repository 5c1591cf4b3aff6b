//! [`Transfer`]: the speed and the cost of one TCP stream.

use anyhow::{Context, Result};
use mezzo_tests_harness::retry;
use serde_json::Value;

use crate::counters;

/// Long enough that the start of the client adds little CPU time.
const SECONDS: u32 = 3;

pub(super) struct Transfer {
    pub(super) gbit_per_second: f64,
    /// Counts the CPU time of the whole machine, because kernel threads also forward packets.
    pub(super) gbyte_per_cpu_second: f64,
}

impl Transfer {
    /// Lets `shell` send to the iperf3 server at `address`. Waits for the server to listen.
    pub(super) fn measure(address: &str, shell: impl Fn(&str) -> Result<String>) -> Result<Self> {
        retry(&format!("a transfer to {address}"), || {
            let before = counters::machine_cpu_seconds()?;
            let report = shell(&format!("iperf3 --client {address} --time {SECONDS} --json"))?;
            let cpu_seconds = counters::machine_cpu_seconds()? - before;

            let report: Value = serde_json::from_str(&report)?;
            let received = |field: &str| {
                let value = report["end"]["sum_received"][field].as_f64();
                value.with_context(|| format!("iperf3 failed: {}", report["error"]))
            };
            Ok(Self {
                gbit_per_second: received("bits_per_second")? / 1e9,
                gbyte_per_cpu_second: received("bytes")? / 1e9 / cpu_seconds,
            })
        })
    }
}
