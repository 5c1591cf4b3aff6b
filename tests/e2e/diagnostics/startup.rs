//! The checks of daemons at their start.

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Daemon, Marathon, Masters, Options};
use nix::sys::signal::Signal::SIGKILL;
use serde_json::Value;

use crate::images::succeeded;
use crate::security::access::Certificates;

#[test]
fn wrong_name_in_certificate_stops_only_a_new_agent() -> Result<()> {
    let certificates = Certificates::new();
    let [ca, certificate, key] = certificates.flags_for("agent");
    let flags = ["--hostname=a7.example", "--ebpf=off", &ca, &certificate, &key];
    let remedy = "mezzo certs PRINCIPAL --host a7.example";
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.start_master()?;
    cluster.set_agent_flags(&flags);
    assert!(cluster.start_agent_alone().is_err());
    assert_eq!(cluster.count_log_lines(Daemon::Agent, remedy), 1);

    cluster.set_agent_flags(&flags[..2]);
    cluster.start_agent()?;
    // The agent stores its id before it runs a task.
    succeeded(&cluster.mezzo(&["run", "--detach", "--", "sleep", "1000"])?);
    cluster.kill_agent()?;
    cluster.set_agent_flags(&flags);
    cluster.start_agent_alone()?;
    cluster.wait("the second report", |cluster| {
        (cluster.count_log_lines(Daemon::Agent, remedy) == 2).then_some(())
    })
}

#[test]
fn master_and_scheduler_report_missing_name_in_certificate() -> Result<()> {
    let certificates = Certificates::new();
    let mut masters = Masters::prepare(1)?;
    let wrong = certificates.flags_for("agent");
    let wrong = wrong.each_ref().map(String::as_str);
    let error = masters.startup_error(0, &[], &wrong)?;
    assert!(error.contains("'master.mezzo'") && error.contains("mezzo certs master"), "{error}");
    masters.start(0, &certificates.flags_for("master").each_ref().map(String::as_str))?;
    let scheduler = Marathon::start(masters.address(0), &wrong)?;
    masters.wait("the scheduler's report", |_| {
        scheduler.logs().contains("--host marathon.mezzo").then_some(())
    })
}

#[test]
fn restored_master_refuses_initial_cluster() -> Result<()> {
    let mut masters = Masters::prepare(3)?;
    masters.start(0, &[])?;
    let work_dir = masters.work_dir(0).display().to_string();
    let backup = format!("{work_dir}.backup");
    succeeded(&masters.mezzo(&["log", "backup", &backup])?);

    masters.signal_and_wait(0, SIGKILL)?;
    masters.lose_disk(0)?;
    succeeded(&masters.mezzo(&["log", "restore", &backup, "--work-dir", &work_dir])?);

    for cluster in [masters.addresses(), masters.address(0).to_owned()] {
        let error = masters.startup_error(0, &[], &["--initial-cluster", &cluster])?;
        assert!(
            error.contains("remove the flag") && error.contains("mezzo master join"),
            "{error}"
        );
    }

    masters.start(0, &[])?;
    let listed: Vec<Value> =
        serde_json::from_str(&succeeded(&masters.mezzo(&["masters", "--output=json"])?))?;
    assert_eq!(listed.len(), 1, "{listed:?}");
    Ok(())
}
