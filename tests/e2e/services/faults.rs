//! The faults that every system must survive. `kind` is a node type. Writes must resume after each
//! fault.
//!
//! The suites run the real servers on five agents, with `runtime=host`. The packages' default
//! images are untested: a small deployment runs in an image that is built from Debian's packages
//! instead. The Java systems run from Maven artifacts, on Debian's JDK 17.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::ServiceTestbed;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::ledger::Ledger;
use super::{all_nodes, leader, nodes, waits_because};

/// Injects all faults. `setting` is a `NAME=VALUE` that restarts the nodes of the type. Needs a
/// spare agent.
pub fn survive_all(
    cluster: &mut impl ServiceTestbed,
    ledger: &mut Ledger,
    kind: &str,
    setting: &str,
) -> Result<()> {
    kill_scheduler_during_update(cluster, ledger, kind, setting)?;
    let status = cluster.wait_until_ready(&ledger.service)?;
    kill(cluster, ledger, &[leader(&status, kind)])?;
    partition_leader(cluster, ledger, kind)?;
    let status = cluster.wait_until_ready(&ledger.service)?;
    kill(cluster, ledger, all_nodes(&status))?;
    destroy_agent(cluster, ledger, kind)?;
    drain_two_agents(cluster, ledger, kind)
}

pub fn kill_scheduler_during_update(
    cluster: &mut impl ServiceTestbed,
    ledger: &mut Ledger,
    kind: &str,
    setting: &str,
) -> Result<()> {
    let before = nodes(&cluster.wait_until_ready(&ledger.service)?, kind);
    cluster.mezzo(&format!("service update {} --set {setting}", ledger.service))?;
    cluster
        .wait_for(&ledger.service, |status| unchanged(status, &before, "task") < before.len())?;
    cluster.crash_scheduler()?;
    recover(cluster, ledger, &before, "task")
}

pub fn kill(cluster: &impl ServiceTestbed, ledger: &mut Ledger, victims: &[Value]) -> Result<()> {
    for node in victims {
        // A deposed leader may have just exited by itself. `recover` checks that every task has
        // ended.
        let _ = cluster.signal(node, Signal::SIGKILL);
    }
    recover(cluster, ledger, victims, "task")
}

pub fn partition_leader(
    cluster: &impl ServiceTestbed,
    ledger: &mut Ledger,
    kind: &str,
) -> Result<()> {
    let victim = leader(&cluster.wait_until_ready(&ledger.service)?, kind);
    cluster.isolate(&victim, true)?;
    ledger.progress(cluster)?;
    cluster.isolate(&victim, false)?;
    recover(cluster, ledger, &[], "task")
}

pub fn destroy_agent(
    cluster: &mut impl ServiceTestbed,
    ledger: &mut Ledger,
    kind: &str,
) -> Result<()> {
    let victim = leader(&cluster.wait_until_ready(&ledger.service)?, kind);
    cluster.destroy_agent(&victim)?;
    recover(cluster, ledger, &[victim], "id")
}

pub fn drain_two_agents(
    cluster: &impl ServiceTestbed,
    ledger: &mut Ledger,
    kind: &str,
) -> Result<()> {
    let service = ledger.service.clone();
    let victims = nodes(&cluster.wait_until_ready(&service)?, kind);
    let agent = |index: usize| victims[index]["agent"].as_str().context("no agent");
    let first = agent(0)?;
    let second = agent(1)?;
    let reactivate_when_drained = |agent: &str| {
        cluster.wait_for(&service, |status| is_drained(status, agent))?;
        // The master refuses until it has seen the end of the drain.
        let reactivate = format!("reactivate {agent}");
        cluster.wait_for(&service, |_| cluster.mezzo_as_operator(&reactivate).is_ok())
    };

    cluster.mezzo_as_operator(&format!("drain {first} --graceful --deadline 1h"))?;
    cluster.wait_for(&service, |status| is_drained(status, first))?;

    cluster.mezzo_as_operator(&format!("drain {second} --deadline 1h --allow-downtime"))?;
    cluster.wait_for(&service, |status| waits_because(status, "is down for maintenance"))?;
    ledger.progress(cluster)?;
    ensure!(
        unchanged(&cluster.status(&service)?, &victims[1..2], "task") == 1,
        "the second drain did not wait"
    );

    reactivate_when_drained(first)?;
    reactivate_when_drained(second)?;
    recover(cluster, ledger, &victims[..2], "task")
}

fn is_drained(status: &Value, agent: &str) -> bool {
    all_nodes(status).iter().all(|node| node["agent"] != agent || node["state"] == "maintenance")
}

/// Waits until each of the `victims` has a new value in `field`, and the service works again.
fn recover(
    cluster: &impl ServiceTestbed,
    ledger: &mut Ledger,
    victims: &[Value],
    field: &str,
) -> Result<()> {
    cluster.wait_for(&ledger.service, |status| {
        status["state"] == "ready" && unchanged(status, victims, field) == 0
    })?;
    ledger.progress(cluster).map(drop)
}

fn unchanged(status: &Value, before: &[Value], field: &str) -> usize {
    before
        .iter()
        .filter(|old| all_nodes(status).iter().any(|node| node[field] == old[field]))
        .count()
}
