//! Checks that an agent reaches the ports of other agents, from which it downloads built images.

use std::time::Duration;

use futures::future::join_all;
use mezzo_health::agents::agent_state;
use mezzo_health::{Check, Finding};
use mezzo_sdk::agent_addresses;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use tokio::time::timeout;

const PEERS: Check = Check("agent-ports");

/// Maximum number of agents that are tried. A firewall's rule usually affects all agents alike.
const TRIED_MAX: usize = 32;
/// Maximum number of addresses that the finding names.
const NAMED_MAX: usize = 3;
/// Time after which a silent port counts as closed. It allows for one lost packet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns `None` if none of the other agents is connected to the leader. A closed port is only a
/// warning, because a cluster without builds does not need the port.
pub(super) async fn check<'a>(others: impl Iterator<Item = &'a Agent>) -> Option<Finding> {
    let connected = others.filter(|agent| agent_state(agent) != "disconnected");
    let addresses = connected.filter_map(|agent| agent_addresses(agent).into_iter().next());
    let addresses = Vec::from_iter(addresses.take(TRIED_MAX));
    let tried = addresses.len();
    if tried == 0 {
        return None;
    }

    let probes = addresses.into_iter().map(|address| async move {
        let answer = timeout(CONNECT_TIMEOUT, mezzo_access::dial(&address)).await;
        if matches!(answer, Ok(Ok(_))) { None } else { Some(address) }
    });
    let mut closed = Vec::from_iter(join_all(probes).await.into_iter().flatten());
    if closed.is_empty() {
        return Some(PEERS.ok(format!("{tried} of {tried} other agents accept connections")));
    }

    let count = closed.len();
    closed.truncate(NAMED_MAX);
    Some(PEERS.warning(
        format!(
            "built images cannot come from {count} of {tried} other agents, such as {}",
            closed.join(", ")
        ),
        "open the agents' TCP port between all agents",
    ))
}

#[cfg(test)]
mod tests {
    use mezzo_health::Level;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn names_an_agent_whose_port_is_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let pid = Some(format!("slave(1)@{address}"));
        let agents = [Agent { active: true, pid, ..Agent::default() }];
        assert_eq!(check(agents.iter()).await.unwrap().level, Level::Ok);

        drop(listener);
        let finding = check(agents.iter()).await.unwrap();

        assert_eq!(finding.level, Level::Warning);
        assert!(finding.message.ends_with(&address.to_string()), "{finding:?}");
    }
}
