//! `mezzo plugins check`.

use std::path::PathBuf;
use std::time::Duration;

use mezzo_plugins::{CheckOptions, CheckResult, Verdict, socket_flag};
use serde::Serialize;

use super::milliseconds;
use crate::arguments::Global;
use crate::arguments::values::positive_duration;
use crate::output::failure::Failure;
use crate::output::{self, Row};

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArguments {
    /// Socket of the plugin, such as unix:///run/plugins/fpga.sock.
    #[arg(value_parser = socket_flag)]
    socket: PathBuf,

    /// Time limit of each call.
    #[arg(long, default_value = "2s", value_name = "TIME", value_parser = positive_duration)]
    call_timeout: Duration,

    /// Also call Synchronize. The plugin then removes the state of all containers, so no agent may
    /// be using it.
    #[arg(long)]
    synchronize: bool,
}

pub(super) async fn check(global: &Global, arguments: CheckArguments) -> Result<(), Failure> {
    let CheckArguments { socket, call_timeout: timeout, synchronize } = arguments;
    let sandbox = tempfile::tempdir()
        .map_err(|error| Failure::from_error("could not create a sample sandbox", &error))?;
    let options = CheckOptions { timeout, sandbox: sandbox.path(), synchronize };

    let results = mezzo_plugins::check(&socket, options, mezzo_master::validate_policy).await;
    let results = results.map_err(|error| {
        Failure::from_error(format!("could not connect to {}", socket.display()), &error)
            .hint("start the plugin as root or as your user")
    })?;
    if results.is_empty() {
        return Err(Failure::new(format!(
            "{} has no service of mezzo.plugin.v1",
            socket.display()
        ))
        .hint("an agent plugin must implement Describe"));
    }

    let has_failed = results.iter().any(|result| matches!(result.verdict, Verdict::Failed(_)));
    output::print(global.output, &Vec::from_iter(results.into_iter().map(CheckRow::from)))?;
    if has_failed { Err(Failure::new("the plugin failed the check")) } else { Ok(()) }
}

#[derive(Debug, Serialize)]
struct CheckRow {
    call: &'static str,
    result: &'static str,
    duration_seconds: Option<f64>,
    reason: Option<String>,
}

impl From<CheckResult> for CheckRow {
    fn from(CheckResult { call, verdict }: CheckResult) -> Self {
        let (result, duration_seconds, reason) = match verdict {
            Verdict::Passed(duration) => ("ok", Some(duration.as_secs_f64()), None),
            Verdict::Failed(reason) => ("failed", None, Some(reason)),
            Verdict::Skipped(reason) => ("skipped", None, Some(reason.to_owned())),
        };
        CheckRow { call, result, duration_seconds, reason }
    }
}

impl Row for CheckRow {
    const HEADINGS: &'static [&'static str] = &["CALL", "RESULT", "TIME", "REASON"];

    fn cells(&self) -> Vec<String> {
        let time = milliseconds(self.duration_seconds);
        let reason = self.reason.clone();
        vec![self.call.to_owned(), self.result.to_owned(), time, reason.unwrap_or_default()]
    }
}
