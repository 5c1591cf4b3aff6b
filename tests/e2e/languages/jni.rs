//! Mesos' unmodified jars on our native library. The assertions are in `Drivers.java` and
//! `ReplicatedLog.java`.

use std::io::Write;

use anyhow::{Result, bail};
use mezzo_tests_harness::{Cluster, JavaProgram, MESOS_JARS_INSTALLER, Options, installed};

use super::{Program, fixture, kill_leader, start_masters};

/// `-Xcheck:jni` reports any misuse of JNI on stdout.
const JAVA_OPTIONS: &str = "-enableassertions -Xcheck:jni -XX:-UsePerfData -Xlog:disable";

fn run_drivers(version: &str) -> Result<()> {
    let mut credentials = tempfile::NamedTempFile::new()?;
    credentials.write_all(br#"{"credentials": [{"principal": "java", "secret": "secret"}]}"#)?;
    let master_flags = vec![
        format!("--credentials={}", credentials.path().display()),
        "--authenticate-agents=false".to_owned(),
        "--authenticate-http-readonly=false".to_owned(),
    ];
    let agent_flags = vec!["--executor-reregistration-timeout=15secs".to_owned()];
    let mut cluster = Cluster::start(Options { master_flags, agent_flags, ..Options::default() })?;

    let jars = installed("mesos-jars", MESOS_JARS_INSTALLER.as_ref())?;
    let drivers = JavaProgram::compile(&fixture("Drivers.java"), jars)?;
    let mut java = drivers.command(version);
    java.env("JDK_JAVA_OPTIONS", JAVA_OPTIONS);
    let mut program = Program::start(java.args([cluster.address(), version]))?;

    for line in &mut program {
        match line.as_str() {
            "restart agent" => cluster.kill_agent().and_then(|()| cluster.start_agent_alone())?,
            "kill master" => cluster.kill_master()?,
            "start master" => cluster.start_master()?,
            _ => bail!("unexpected output: {line}"),
        }
    }
    program.expect_success()
}

#[test]
fn drivers_work_with_last_jar() -> Result<()> {
    run_drivers("1.11.0")
}

#[test]
fn drivers_work_with_old_jar() -> Result<()> {
    run_drivers("1.4.3")
}

#[test]
fn log_survives_lost_replica_and_refuses_replaced_writer() -> Result<()> {
    let mut masters = start_masters()?;
    let directory = tempfile::tempdir()?;
    let jars = installed("mesos-jars", MESOS_JARS_INSTALLER.as_ref())?;
    let log = JavaProgram::compile(&fixture("ReplicatedLog.java"), jars)?;
    let mut java = log.command("1.11.0");
    java.env("JDK_JAVA_OPTIONS", JAVA_OPTIONS).env("MEZZO_MASTER", masters.addresses());
    let mut program = Program::start(java.arg(directory.path()))?;

    let mut confirmations = program.child.stdin.take().expect("the input should be piped");
    for line in &mut program {
        match line.as_str() {
            "kill leader" => kill_leader(&mut masters)?,
            // The bounds, the writer and two entries.
            "count keys" => assert_eq!(count_keys(&masters.addresses())?, 4),
            _ => bail!("unexpected output: {line}"),
        }
        confirmations.write_all(b"\n")?;
    }
    program.expect_success()
}

#[tokio::main(flavor = "current_thread")]
async fn count_keys(masters: &str) -> Result<usize> {
    let namespace = mezzo_sdk::Master::connect(masters).await?.namespace("mesos-log");
    Ok(namespace.list("/shop/log#").await?.len())
}
