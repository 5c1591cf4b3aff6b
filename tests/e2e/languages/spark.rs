//! The suite `spark`: unmodified Spark on two agents.

use std::process::Command;

use anyhow::{Context, Result};
use mezzo_tests_harness::{binary, installed};

use super::{Program, fixture, kill_leader, start_agent, start_masters};

const SUMS: &str = "[1249950000, 1249975000, 1250000000, 1250025000]";

#[test]
fn shuffle_survives_lost_executor_and_change_of_leader() -> Result<()> {
    let bin = installed("spark", &fixture("spark_install.sh"))?.join("bin");
    let mut masters = start_masters()?;
    let start = || start_agent(&masters, "cpus:1;mem:2048");
    let agents = [start()?, start()?];
    let gate = agents[0].directory().join("gate");

    let mut submit = Command::new(bin.join("spark-submit"));
    submit.args(["--master", &format!("mesos://{}", masters.addresses())]);
    for setting in [
        "spark.mesos.driver.failoverTimeout=60",
        "spark.ui.enabled=false",
        "spark.executorEnv.SPARK_LOCAL_IP=127.0.0.1",
        "spark.driver.extraJavaOptions=-XX:TieredStopAtLevel=1",
        "spark.executor.extraJavaOptions=-XX:TieredStopAtLevel=1",
    ] {
        submit.args(["--conf", setting]);
    }
    submit.env("MESOS_NATIVE_JAVA_LIBRARY", binary("libmezzo_jni.so")?);
    submit.env("PYSPARK_PYTHON", bin.join("python")).env("SPARK_LOCAL_IP", "127.0.0.1");

    let mut spark = Program::start(submit.arg(fixture("spark_shuffle.py")).arg(&gate))?;
    assert_eq!(Vec::from_iter(spark.by_ref().take(3)), ["2 agents", SUMS, "paused"]);

    let survivor = agents[1].inits();
    kill_leader(&mut masters)?;
    assert!(agents[0].kill_init(agents[0].inits().first().context("no executor runs")?)?);
    // Spark learns of the loss from the new leader, and launches a replacement through it.
    masters
        .wait("a new executor", |_| agents[0].inits().into_iter().find(|init| init.task == "2"))?;
    assert_eq!(agents[1].inits(), survivor);

    std::fs::write(gate, "")?;
    assert_eq!(Vec::from_iter(&mut spark), [SUMS, "2 agents"]);
    spark.expect_success()
}
