//! mesos-go 0.0.6: its v1 examples, and an executor on its v0 driver.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options, end_of, installed, output};

use super::driver::Driver;

const INSTALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/drivers/mesos_go/install.sh");

/// Returns the path of a program, and builds it on first use.
pub(crate) fn program(name: &str) -> Result<PathBuf> {
    Ok(installed("mesos-go", INSTALLER.as_ref())?.join("bin").join(name))
}

#[test]
fn v1_examples_finish_their_tasks() -> Result<()> {
    let scheduler = program("example-scheduler")?;
    let executor = program("example-executor")?;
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
    restart_agent_of_v0_executors(&[])
}

#[test]
fn v0_executor_authenticates_across_agent_restart() -> Result<()> {
    restart_agent_of_v0_executors(&["--authenticate-http-executors", "--allow-v0"])
}

fn restart_agent_of_v0_executors(access_flags: &[&str]) -> Result<()> {
    let executor = program("v0-executor")?;
    let flags = ["--executor-reregistration-timeout=15secs", "--bridge-subnet=10.88.0.0/24"];
    let mut cluster = Cluster::start(Options {
        agent_flags: flags.iter().chain(access_flags).copied().map(String::from).collect(),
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

#[test]
fn msh_runs_an_interactive_shell_in_a_task_and_in_a_pod() -> Result<()> {
    let msh = program("msh")?;
    let mut cluster = Cluster::prepare(Options::default())?;
    // msh reaches the agent at its host name, on a fixed port.
    cluster.set_agent_flags(&["--hostname=127.0.0.1"]);
    cluster.set_agent_port(5051);
    cluster.start_master()?;
    cluster.start_agent()?;

    for pod in ["-pod=false", "-pod=true"] {
        let arguments =
            ["-master", cluster.address(), "-user=nobody", "-cpus=1", "-interactive", pod, "sh"];
        let mut shell = Command::new(&msh)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (mut stdin, stdout) =
            shell.stdin.take().zip(shell.stdout.take()).expect("both are pipes");

        writeln!(stdin, "echo $(whoami) $(tty)")?;
        let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("nobody /dev/pts/")), "{pod}");

        writeln!(stdin, "exit")?;
        assert!(end_of(&mut shell)?.success(), "{pod}");
    }
    Ok(())
}
