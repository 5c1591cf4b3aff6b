//! mesos-go 0.0.6: its v1 examples, and an executor on its v0 driver.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use mezzo_tests::{Cluster, Options, installed, output};

use super::driver::Driver;

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/drivers/mesos_go/install.sh");

/// Returns the path of a program, and builds it on first use.
pub(crate) fn program(name: &str) -> Result<PathBuf> {
    Ok(installed("mesos-go", INSTALLER.as_ref())?.join("bin").join(name))
}

#[test]
fn v1_examples_finish_their_tasks() -> Result<()> {
    let (scheduler, executor) = (program("example-scheduler")?, program("example-executor")?);
    let cluster = Cluster::start(Options::default())?;
    // Like the example's default URL, this URL has no host.
    let url = format!("http://{}/api/v1/scheduler", cluster.address().replace("127.0.0.1", ""));
    for codec in ["protobuf", "json"] {
        let arguments = ["-url", &url, "-codec", codec, "-executor"];
        let result = output(Command::new(&scheduler).args(arguments).arg(&executor))?;
        let log = String::from_utf8_lossy(&result.stderr);
        assert!(log.contains("mission accomplished"), "{codec}: {log}");
    }
    assert_eq!(cluster.master_metric("master/tasks_finished")?, 10.0);
    Ok(())
}

#[test]
fn v0_executor_survives_agent_restart_on_each_network() -> Result<()> {
    let executor = program("v0-executor")?;
    let flags = ["--executor-reregistration-timeout=15secs", "--bridge-subnet=10.88.0.0/24"];
    let mut cluster = Cluster::start(Options {
        agent_flags: flags.map(String::from).into(),
        ..Options::default()
    })?;
    let mut driver = Driver::start(cluster.address(), "")?;
    for (name, network) in [("host", "None"), ("bridged", "'bridge'")] {
        driver.run(&format!("launch('{name}', {executor:?}, executor=True, network={network})"))?;
        driver.until(&format!("update {name} TASK_RUNNING"))?;
        driver.run(&format!("send('{name}', 'hello')"))?.until("message echo hello")?;
    }
    cluster.kill_agent()?;
    cluster.start_agent()?;
    for name in ["host", "bridged"] {
        driver.run(&format!("kill('{name}')"))?.until(&format!("update {name} TASK_KILLED"))?;
        driver
            .run(&format!("send('{name}', 'exit')"))?
            .until(&format!("executor lost {name} 256"))?;
    }
    Ok(())
}
