//! `mezzo plugins`: lists the plugins of the cluster, and tests a plugin.

use std::path::PathBuf;
use std::time::Duration;

use mezzo_plugins::{CheckOptions, CheckResult, Verdict, socket_flag};
use mezzo_sdk::Agent;
use mezzo_sdk::v1::{AgentInfo, PluginStatus};
use serde::Serialize;

use crate::agent_calls::Agents;
use crate::arguments::Global;
use crate::failure::Failure;
use crate::output::{self, Row};
use crate::quantity;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum PluginsCommand {
    /// Show the state, latency and last error of each plugin.
    #[command(alias = "ls")]
    List {
        /// Host or id of an agent [default: the leading master and all connected agents]
        agent: Option<String>,
    },
    /// Make each call of a local plugin twice with sample data, and validate the responses.
    Check(CheckArguments),
}

#[derive(Debug, clap::Args)]
pub(crate) struct CheckArguments {
    /// Socket of the plugin, such as unix:///run/plugins/fpga.sock.
    #[arg(value_parser = socket_flag)]
    socket: PathBuf,

    /// Time limit of each call.
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = quantity::parse_duration)]
    call_timeout: Duration,

    /// Also call Synchronize. The plugin then removes the state of all containers, so no agent may be using it.
    #[arg(long)]
    synchronize: bool,
}

pub(crate) async fn plugins(global: &Global, command: PluginsCommand) -> Result<(), Failure> {
    match command {
        PluginsCommand::List { agent } => list(global, agent.as_deref()).await,
        PluginsCommand::Check(arguments) => check(global, arguments).await,
    }
}

async fn list(global: &Global, agent_filter: Option<&str>) -> Result<(), Failure> {
    let mut rows = Vec::new();
    if agent_filter.is_none() {
        let master = global.connect().await?;
        rows.extend(master.plugins().await?.into_iter().map(|status| PluginRow::new(status, None)));
        if master.agents().await?.agents.is_empty() {
            return output::print(global.output, &rows);
        }
    }
    let fetch_rows = async |agent: Agent, info: &AgentInfo| {
        let row = |status| PluginRow::new(status, Some(info.hostname.clone()));
        Ok(Vec::from_iter(agent.plugins().await?.into_iter().map(row)))
    };
    let mut outcomes = Agents { global, agent_filter }.for_each_agent(fetch_rows).await?;
    rows.extend(outcomes.results.drain(..).flatten());
    rows.sort_by(|a, b| a.agent.cmp(&b.agent));
    output::print(global.output, &rows)?;
    outcomes.check()
}

async fn check(global: &Global, arguments: CheckArguments) -> Result<(), Failure> {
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
struct PluginRow {
    name: String,
    /// Null for a plugin of the leading master.
    agent: Option<String>,
    socket: String,
    state: String,
    calls: u64,
    failures: u64,
    latency_seconds: Option<f64>,
    last_error: Option<String>,
    last_error_age_seconds: Option<f64>,
}

impl PluginRow {
    fn new(status: PluginStatus, agent: Option<String>) -> Self {
        let has_error = !status.last_error.is_empty();
        PluginRow {
            state: status.state().as_str_name().to_lowercase(),
            name: status.name,
            agent,
            socket: status.socket,
            calls: status.calls,
            failures: status.failures,
            latency_seconds: status.latency_seconds,
            last_error: has_error.then_some(status.last_error),
            last_error_age_seconds: has_error.then_some(status.last_error_age_seconds),
        }
    }
}

impl Row for PluginRow {
    const HEADINGS: &'static [&'static str] =
        &["NAME", "DAEMON", "STATE", "CALLS", "FAILURES", "LATENCY", "LAST ERROR"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.name.clone(),
            self.agent.clone().unwrap_or_else(|| "master".to_owned()),
            self.state.clone(),
            self.calls.to_string(),
            self.failures.to_string(),
            milliseconds(self.latency_seconds),
            match self.last_error.as_ref().zip(self.last_error_age_seconds) {
                Some((error, age)) => format!("{} ago: {error}", quantity::age(age)),
                None => "-".to_owned(),
            },
        ]
    }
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
        let (time, reason) = (milliseconds(self.duration_seconds), self.reason.clone());
        vec![self.call.to_owned(), self.result.to_owned(), time, reason.unwrap_or_default()]
    }
}

fn milliseconds(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "-".to_owned(), |seconds| format!("{:.1} ms", seconds * 1e3))
}
