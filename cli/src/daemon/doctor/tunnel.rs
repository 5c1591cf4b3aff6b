//! Checks the tunnel of the cluster network with real packets. All functions block.

use std::path::Path;

use mezzo_agent_containerizer::NETWORK_NAMESPACES;
use mezzo_agent_network::{Peer, TunnelTrial};
use mezzo_health::tunnel::MTU_REMEDY;
use mezzo_health::{Check, Finding, Level};

use crate::output::failure::Failure;
use crate::output::findings::ReportFailure;

const NETWORK: Check = Check("cluster-network");
const TUNNEL: Check = Check("tunnel");
const MTU: Check = Check("tunnel-mtu");

/// Maximum number of peers that one finding names.
const NAMED_MAX: usize = 10;

/// Returns no finding if the agent with this runtime directory has no tunnel.
pub(super) fn check(runtime_dir: &Path) -> Vec<Finding> {
    match TunnelTrial::run(&runtime_dir.join(NETWORK_NAMESPACES)) {
        Ok(trial) => trial.map(findings).unwrap_or_default(),
        Err(error) => vec![TUNNEL.failed(Level::Error, &Failure::of(&error), "restart the agent")],
    }
}

fn findings(trial: TunnelTrial) -> Vec<Finding> {
    let TunnelTrial { port, mtu, peer_count, unreachable, losing_large_packets, problem } = trial;
    let mut findings = Vec::new();
    if let Some(problem) = problem {
        findings.push(NETWORK.failed(Level::Error, &Failure::new(problem), "see the agent's log"));
    }

    findings.push(if peer_count == 0 {
        TUNNEL.skipped("no other machine has an agent")
    } else if unreachable.is_empty() {
        TUNNEL.ok(format!("{peer_count} of {peer_count} peers answer on UDP port {port}"))
    } else {
        TUNNEL.error(
            format!("the tunnel does not reach {}", names(&unreachable)),
            format!(
                "open UDP port {port} between all agents, in both directions, and check that their agents run; \
                 remove a machine that is gone with `mezzo cluster rm`"
            ),
        )
    });

    if !losing_large_packets.is_empty() {
        let names = names(&losing_large_packets);
        findings.push(MTU.error(
            format!("packets of {mtu} bytes do not reach {names}, but small packets do"),
            MTU_REMEDY,
        ));
    } else if unreachable.len() < peer_count {
        findings.push(MTU.ok(format!("packets of {mtu} bytes pass the tunnel")));
    }
    findings
}

fn names(peers: &[Peer]) -> String {
    let named = peers.iter().take(NAMED_MAX).map(|it| format!("{} ({})", it.hostname, it.address));
    let list = Vec::from_iter(named).join(", ");
    match peers.len().saturating_sub(NAMED_MAX) {
        0 => list,
        more => format!("{list} and {more} more"),
    }
}
