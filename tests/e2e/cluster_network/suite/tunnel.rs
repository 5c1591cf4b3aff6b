//! Networks between the machines that do not carry every packet.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, retry};
use serde_json::Value;

use crate::cluster_network::testbed::{FAR, NEAR, Testbed};

#[test]
fn tunnel_fits_the_smallest_mtu_and_doctor_names_unreachable_peers() -> Result<()> {
    Testbed::without_agents(&["--network-port", "4800"], |bed| {
        // With segmentation offload, a veth pair ignores its MTU.
        bed.add_agent("ip link set wire gso_max_segs 1")?;
        // This task starts while the smallest MTU is still 1500.
        let client = bed.client("shop", NEAR, "--network cluster")?;
        bed.add_agent("ip link set wire gso_max_segs 1 mtu 1400")?;

        bed.create("iperf", FAR, "--network cluster", &["iperf3", "--server"])?;
        for direction in ["", "--reverse"] {
            let transfer = format!("timeout 30 iperf3 --client iperf --bytes 20M {direction}");
            // The server closes its port between two transfers.
            retry("the transfer", || client.run(&transfer))?;
        }

        for agent in [NEAR, FAR] {
            let tunnel = bed.tunnel(agent)?;
            ensure!(tunnel["mtu"] == 1350, "{tunnel:#}");
            let errors = tunnel_errors(&bed.agents[agent])?;
            ensure!(errors.is_empty(), "{errors:#?}");
        }

        let peer = &bed.agents[FAR];
        for (dropped, check) in
            [("udp dport 4800 meta length > 1399", "tunnel-mtu"), ("udp dport 4800", "tunnel")]
        {
            peer.drop_incoming(&[dropped])?;
            let errors = tunnel_errors(&bed.agents[NEAR])?;
            ensure!(
                errors.len() == 1 && errors[0]["check"] == check,
                "without {dropped}: {errors:#?}"
            );
            let message = errors[0]["message"].to_string();
            ensure!(message.contains(&peer.ip().to_string()), "{message} does not name the peer");
        }
        Ok(())
    })
}

/// Returns the errors that `mezzo doctor` finds in the tunnel of `agent`.
fn tunnel_errors(agent: &Machine) -> Result<Vec<Value>> {
    let output = agent.mezzo(&["doctor", "--output=json"])?;
    let mut findings: Vec<Value> =
        serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    findings.retain(|finding| {
        finding["level"] == "error" && finding["check"].to_string().contains("tunnel")
    });
    Ok(findings)
}
