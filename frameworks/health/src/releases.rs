//! Detects an unfinished upgrade.

use mezzo_sdk::v1::master::ListMastersResponse;
use mezzo_sdk::v1::master::response::GetAgents;

use crate::agents::name_of;
use crate::{Check, Facts, Finding, Tally};

const DIFFERENT: &str = "with another or an unknown release";

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let machines = facts.machines?;
    Some(Vec::from_iter(finding(machines.masters, machines.agents)))
}

/// Warns of the masters and agents that do not report the leader's release.
fn finding(masters: &ListMastersResponse, agents: &GetAgents) -> Option<Finding> {
    // A master's release is empty until the master has announced it.
    let masters = masters.masters.iter().filter(|master| !master.release.is_empty());
    let release = &masters.clone().find(|master| master.leads)?.release;

    let mut tally = Tally::new(&[DIFFERENT]);
    for master in masters.filter(|master| master.release != *release) {
        tally.add(DIFFERENT, &format!("master {}", master.address));
    }
    for agent in &agents.agents {
        // An agent has no version until it has registered with this leader.
        if !agent.version.is_empty() && agent.release() != release {
            tally.add(DIFFERENT, &format!("agent {}", name_of(&agent.agent_info)));
        }
    }
    if !tally.has(DIFFERENT) {
        return None;
    }

    Some(Check("releases").warning(
        format!("the leader runs {release}; {tally}"),
        "finish the upgrade before you use new features",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::conditions::tests::list_with_suspect;

    #[test]
    fn names_daemons_until_they_are_upgraded() {
        let mut masters = ListMastersResponse::default();
        masters.masters.resize_with(3, Default::default);
        masters.masters[0].leads = true;
        masters.masters[0].release = "0.3.0".to_owned();
        masters.masters[1].address = "m:5050".to_owned();
        masters.masters[1].release = "0.2.0".to_owned();
        let mut agents = list_with_suspect();
        agents.agents[0].version = "1.11.0".to_owned();

        assert_eq!(
            json!(finding(&masters, &agents))["message"],
            "the leader runs 0.3.0; 2 with another or an unknown release (master m:5050, agent a)"
        );

        masters.masters[1].release = "0.3.0".to_owned();
        agents.agents[0].release = Some("0.3.0".to_owned());
        assert!(finding(&masters, &agents).is_none());
    }
}
