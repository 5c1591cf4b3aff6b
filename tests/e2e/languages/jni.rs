//! Mesos' unmodified jars on our native library. The assertions are in `Drivers.java`.

use std::io::Write;

use anyhow::{Result, bail};
use mezzo_tests_harness::{Cluster, JavaProgram, MESOS_JARS_INSTALLER, Options, installed};

use super::{Program, fixture};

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
    // `-Xcheck:jni` reports any misuse of JNI on stdout.
    java.env("JDK_JAVA_OPTIONS", "-enableassertions -Xcheck:jni -XX:-UsePerfData -Xlog:disable");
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
