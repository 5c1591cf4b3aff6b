//! A substitute for `mesos-containerizer launch`, the first process of a container.

use std::fs::File;
use std::io::Read;
use std::os::unix::process::CommandExt;

use anyhow::{Context, Result};
use serde_json::Value;

use super::{command, variable};

pub const NAME: &str = "mesos-containerizer";

/// Waits until the agent has prepared the container, and replaces this process with the executor.
pub fn run() -> Result<()> {
    let launch = variable("MESOS_CONTAINERIZER_LAUNCH_INFO")?;
    let launch: Value = serde_json::from_str(&launch).context("invalid launch information")?;

    let mut executor = command(&launch["command"])?;
    executor.current_dir(
        launch["working_directory"]
            .as_str()
            .context("the launch information has no working directory")?,
    );

    let variables = launch["environment"]["variables"]
        .as_array()
        .context("the launch information has no environment")?;
    let pairs =
        variables.iter().filter_map(|pair| pair["name"].as_str().zip(pair["value"].as_str()));
    executor.env_clear().envs(pairs);

    let pipe = format!("/proc/self/fd/{}", variable("MESOS_CONTAINERIZER_PIPE_READ")?);
    let prepared = File::open(pipe).and_then(|mut pipe| pipe.read_exact(&mut [0]));
    prepared.context("cannot read from the agent's pipe")?;
    Err(executor.exec()).context("cannot start the executor")
}
