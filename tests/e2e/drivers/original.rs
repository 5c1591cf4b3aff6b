//! `MesosSchedulerDriver` of Mesos 1.11.0.

use anyhow::Result;
use mezzo_tests_harness::zookeeper::Ensemble;
use mezzo_tests_harness::{Cluster, Masters, Options};
use nix::sys::signal::Signal;
use serde_json::json;

use super::driver::Driver;
use crate::security::access::Keys;
use crate::v0::until_state;

#[test]
fn runs_tasks_fails_over_and_tears_down() -> Result<()> {
    let mut cluster = Cluster::start(Options::default())?;
    let mut first = Driver::start(cluster.address(), "")?;
    let id = first.until("registered")?;
    first.run("launch('long', 'sleep 600')")?.until("update long TASK_RUNNING")?;
    first.run("launch('short', 'true')")?.until("update short TASK_FINISHED")?;
    until_state(&mut cluster, "/frameworks/0/completed_tasks/0/id", json!("short"))?;

    let mut second = Driver::start(cluster.address(), &format!("id='{id}', implicit=False"))?;
    assert_eq!(second.until("registered")?, id);
    first.until("error Framework failed over")?;
    second.run("driver.reconcileTasks([])")?.until("reconciled long TASK_RUNNING")?;
    second.run("kill('long')")?.until("update long TASK_KILLED")?;
    until_state(&mut cluster, "/frameworks/0/completed_tasks/1/id", json!("long"))?;

    // The agent leaves the cluster.
    cluster.end_agent(Signal::SIGUSR1)?;
    second.until("rescinded")?;
    second.until("agent lost")?;
    second.run("driver.stop(); driver.join(); sys.exit()")?;
    until_state(&mut cluster, "/completed_frameworks/0/id", json!(id))
}

#[test]
fn follows_change_of_leader_through_zookeeper() -> Result<()> {
    let ensemble = Ensemble::start(1)?;
    let url = format!("zk://{}/mesos", ensemble.servers());
    let mut masters = Masters::prepare(3)?;
    masters.set_flags(&["--zk", &url, "--root-submissions"]);
    masters.start_founders()?;
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.set_master(&url);
    cluster.start_agent_alone()?;
    let mut driver = Driver::start(&url, "")?;
    let id = driver.until("registered")?;
    driver.run("launch('before', 'sleep 600')")?.until("update before TASK_RUNNING")?;

    let leader = masters.leader()?;
    masters.signal_and_wait(leader, Signal::SIGKILL)?;
    driver.until("disconnected")?;
    assert_eq!(driver.until("registered")?, id);
    let leader = masters.leader()?;
    driver.until(&format!("leader master@{}", masters.address(leader)))?;
    driver.run("launch('after', 'true')")?.until("update after TASK_FINISHED")?;
    driver.run("kill('before')")?.until("update before TASK_KILLED").map(drop)
}

#[test]
fn authenticates_with_plain_secret_only() -> Result<()> {
    let keys = Keys::new();
    let master_flags = vec![keys.flag("credentials", "known"), "--allow-v0".to_owned()];
    let mut cluster = Cluster::prepare(Options { master_flags, ..Options::default() })?;
    cluster.start_master()?;
    let start = |arguments| Driver::start(cluster.address(), arguments);
    start("principal='bob', secret='hunter2'")?.until("registered")?;
    start("")?.until("error Framework is not authenticated")?;
    let error = start("principal='ops', secret='open sesame'")?.until("error")?;
    assert!(error.contains("CRAM-MD5 needs the plain secret"), "{error}");
    Ok(())
}
