//! Agents avoid and report the machines that fail their probes.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use serde_json::Value;

use crate::cluster_network::spread_app::SpreadApp;
use crate::cluster_network::testbed::{FAR, NEAR, Testbed};

const TUNNEL: &str = "udp dport 4797";
/// Longer than an agent takes to find and to report a fault.
const REPORT_TIME: Duration = Duration::from_secs(35);
/// The start of the log line of an agent whose probes fail.
const AVOIDING: &str = "avoiding a machine";

#[test]
fn status_names_closed_port_and_its_direction_before_first_call() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let [near, far] = [NEAR, FAR].map(|agent| &bed.agents[agent]);
        near.drop_incoming(&[TUNNEL])?;
        far.drop_incoming(&[TUNNEL])?;
        wait_for_alarm(bed, "the tunnel is blocked between", "open UDP port 4797")?;

        near.drop_incoming(&[])?;
        let path = format!("in one direction, from {} to {}", near.ip(), far.ip());
        wait_for_alarm(bed, &path, "open UDP port 4797")?;

        far.drop_incoming(&[])?;
        retry("a green status", || bed.run("status").map(drop))
    })
}

#[test]
fn calls_avoid_closed_port_and_black_hole_also_after_restart() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let app = SpreadApp::deploy(bed)?;
        bed.agents[FAR].drop_incoming(&[TUNNEL])?;
        app.check_recovers_within(3)?;
        app.load(|| restart(bed, NEAR))?;
        app.check_recovers_within(0)?;
        bed.agents[FAR].drop_incoming(&[])?;
        app.wait_for_both_instances()?;

        // Only the answers of the far instance are affected.
        bed.agents[NEAR].drop_incoming(&[&format!("{TUNNEL} meta length > 150")])?;
        app.check_recovers_within(10)?;
        wait_for_alarm(bed, "loses full-sized packets", "lower the MTU")
    })
}

#[test]
fn calls_avoid_frozen_machine_and_machine_without_agent_without_leader() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let app = SpreadApp::deploy(bed)?;
        bed.cluster.first.kill();
        // The new process knows the backends only from the kernel.
        bed.agents[NEAR].stop()?;
        bed.agents[NEAR].launch_again()?;
        retry("the agent's start", || {
            ensure!(bed.agents[NEAR].log().contains("serving"));
            Ok(())
        })?;

        let far = &mut bed.agents[FAR];
        far.freeze();
        let outcome = app.check_recovers_within(6);
        far.thaw();
        outcome?;
        app.wait_for_both_instances()?;

        far.power_off()?;
        far.host().shell("ip link delete mezzovx100")?;
        far.reconnect()?;
        app.check_recovers_within(3)
    })
}

#[test]
fn restarts_packet_loss_and_frozen_machine_raise_no_alarm() -> Result<()> {
    Testbed::with_two_agents(|bed| {
        let app = SpreadApp::deploy(bed)?;
        app.load(|| {
            restart(bed, NEAR)?;
            bed.agents[FAR].stop()?;
            check_no_alarm(bed)?;
            bed.agents[FAR].start_again()?;
            bed.wait_until_ready()
        })?;

        for agent in &bed.agents {
            agent.drop_incoming(&[&format!("{TUNNEL} numgen random mod 100 < 30")])?;
        }
        check_no_alarm(bed)?;
        ensure!(bed.agents.iter().all(|agent| !agent.log().contains(AVOIDING)));

        bed.agents[FAR].freeze();
        let outcome = check_no_alarm(bed);
        bed.agents[FAR].thaw();
        ensure!(bed.agents[NEAR].log().contains(AVOIDING));
        outcome
    })
}

fn restart(bed: &mut Testbed, agent: usize) -> Result<()> {
    bed.agents[agent].stop()?;
    bed.agents[agent].start_again()?;
    bed.wait_until_ready()
}

/// Waits until `mezzo status` fails, and both commands tell the developer about the `fault`.
fn wait_for_alarm(bed: &Testbed, fault: &str, remedy: &str) -> Result<()> {
    retry(fault, || {
        let status = bed.laptop.mezzo(&["status"])?;
        ensure!(status.status.code() == Some(1), "{status:?}");

        for output in [status.stdout, bed.laptop.mezzo(&["cluster", "network"])?.stderr] {
            let text = String::from_utf8(output)?;
            ensure!(text.contains(fault) && text.contains(remedy), "{text}");
            println!("{text}");
        }
        Ok(())
    })
}

fn check_no_alarm(bed: &Testbed) -> Result<()> {
    let start = Instant::now();
    while start.elapsed() < REPORT_TIME {
        let network: Value = serde_json::from_str(&bed.run("cluster network --output json")?)?;
        ensure!(network["broken_path_count"] == 0, "{network:#}");
        thread::sleep(Duration::from_millis(500));
    }
    Ok(())
}
