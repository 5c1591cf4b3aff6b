//! Finds lost machines. The agent and the master of a machine share one problem.

use std::collections::BTreeSet;

use mezzo_journal::{Kind, Note, Subject};
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::master::ListMastersResponse;
use mezzo_sdk::v1::master::response::GetAgents;

use crate::masters::{self, master_state};
use crate::{Cause, Condition, Conditions, Finding, agents};

/// The masters and the agents, as the leader lists them.
#[derive(Clone, Copy)]
pub struct Machines<'a> {
    pub masters: &'a ListMastersResponse,
    pub agents: &'a GetAgents,
    /// The result of [`drained_agents`]. An operator may switch these agents off.
    pub drained: &'a BTreeSet<String>,
}

impl<'a> Machines<'a> {
    pub(crate) fn hosts_of_silent_masters(self) -> BTreeSet<&'a str> {
        let masters = self.masters.masters.iter();
        masters.filter(|master| master_state(master) == "silent").map(masters::host_of).collect()
    }

    /// Returns the hosts whose absence explains the results of other checks.
    pub(crate) fn absent_hosts(self) -> BTreeSet<&'a str> {
        let missing = missing_agents(self.agents, &Conditions::new(self.agents));
        let mut hosts = self.hosts_of_silent_masters();
        hosts.extend(missing.iter().map(|(info, _)| info.hostname.as_str()));
        hosts
    }

    pub(crate) fn is_drained(self, agent: &AgentInfo) -> bool {
        self.drained.contains(id_of(agent))
    }
}

/// Returns the ids of the drained agents. The master lists a drain only while the agent is
/// registered, so the other agents stay as they were `before`.
pub fn drained_agents(list: &GetAgents, before: &BTreeSet<String>) -> BTreeSet<String> {
    let drained = agents::all(list).filter(|(info, state)| match *state {
        "recovering" | "unreachable" => before.contains(id_of(info)),
        state => state == "drained",
    });
    drained.map(|(info, _)| id_of(info).to_owned()).collect()
}

/// Adds the problem of a machine whose `daemon` does not answer.
pub(crate) fn fail(finding: &mut Finding, host: &str, name: &str, daemon: &str, remedy: &str) {
    let summary = format!("the {daemon} on {name} does not answer; {remedy}");
    let note = Note::new(Subject::cluster(name), Kind::Finding, summary);
    finding.fail(format!("machine/{host}"), note.hint(format!("mezzo {daemon}s")));
}

/// Returns the agents that do not answer, unless a new agent has taken their address.
pub(crate) fn missing_agents<'a>(
    list: &'a GetAgents,
    conditions: &Conditions<'_>,
) -> Vec<(&'a AgentInfo, Cause)> {
    let mut answering = BTreeSet::new();
    for agent in &list.agents {
        let info = &agent.agent_info;
        if agent.disconnected_time.is_none() && !conditions.is_suspect(info) {
            answering.insert((&info.hostname, info.port()));
        }
    }

    let infos = agents::all(list).map(|(info, _)| info);
    let missing = infos.filter(|info| !answering.contains(&(&info.hostname, info.port())));
    let cause_of = |info| match conditions.of_agent(info) {
        Some(Condition::Suspect(suspect)) => suspect.cause,
        Some(Condition::ShuttingDown) => Cause::Shutdown,
        None => Cause::Daemon,
    };
    missing.map(|info| (info, cause_of(info))).collect()
}

fn id_of(info: &AgentInfo) -> &str {
    info.id.as_ref().map_or("", |id| &id.value)
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::master::MasterStatus;
    use mezzo_sdk::v1::master::response::get_agents::Away;
    use mezzo_sdk::v1::{AgentId, DrainState};

    use super::*;
    use crate::conditions::tests::{broken_bridge, list_with_suspect};
    use crate::survey::Verdict;
    use crate::{Facts, Survey};

    fn check(agents: &GetAgents, drained: &BTreeSet<String>) -> Survey {
        let machines = Machines { masters: &ListMastersResponse::default(), agents, drained };
        Survey::of(&Facts { machines: Some(machines), ..Facts::default() })
    }

    fn list_with_unreachable() -> GetAgents {
        let mut list = list_with_suspect();
        let agent_info = list.agents.remove(1).agent_info;
        list.unreachable_agents.push(Away { agent_info, since: None });
        GetAgents { conditions: Vec::new(), ..list }
    }

    #[test]
    fn lost_machine_keeps_its_key_until_it_is_removed() {
        let none = &BTreeSet::new();
        assert_eq!(check(&list_with_suspect(), none).faulty_keys(), ["machine/b"]);

        let mut list = list_with_unreachable();
        assert_eq!(check(&list, none).faulty_keys(), ["machine/b"]);

        list.gone_agents = std::mem::take(&mut list.unreachable_agents);
        assert!(matches!(check(&list, none).verdict("machine/b"), Verdict::Healthy(_)));
    }

    #[test]
    fn master_and_agent_of_a_machine_share_a_problem() {
        let silent = |host| MasterStatus { address: format!("{host}:5050"), ..Default::default() };
        let masters =
            ListMastersResponse { masters: ["b", "m"].map(silent).into(), ..Default::default() };

        let machines =
            Machines { masters: &masters, agents: &list_with_suspect(), drained: &BTreeSet::new() };

        let result = Survey::of(&Facts { machines: Some(machines), ..Facts::default() });

        assert_eq!(result.faulty_keys(), ["machine/b", "machine/m"]);
        let Verdict::Faulty { note, .. } = result.verdict("machine/b") else { unreachable!() };
        assert!(format!("{note:?}").contains("the master on b does not answer"), "{note:?}");
    }

    #[test]
    fn drained_machine_may_be_switched_off() {
        let mut list = list_with_suspect();
        list.agents[1].drain_info.get_or_insert_default().set_state(DrainState::Drained);

        let mut drained = BTreeSet::new();
        for list in [list, list_with_unreachable()] {
            drained = drained_agents(&list, &drained);
            assert_eq!(check(&list, &drained).verdict("machine/b"), &Verdict::Unknown);
        }
        assert!(drained_agents(&list_with_suspect(), &drained).is_empty());
    }

    #[test]
    fn machine_with_a_new_agent_is_back() {
        let mut list = list_with_unreachable();
        list.agents[0].agent_info.hostname = "b".to_owned();
        list.agents[0].agent_info.id = Some(AgentId { value: "b2".to_owned() });
        assert!(check(&list, &BTreeSet::new()).faulty_keys().is_empty());
    }

    #[test]
    fn problems_of_a_lost_agent_are_unknown() {
        let list = GetAgents { conditions: vec![broken_bridge("a")], ..list_with_unreachable() };
        let result = check(&list, &BTreeSet::new());
        assert_eq!(result.faulty_keys(), ["agent/a/network/bridge/warning", "machine/b"]);
        assert_eq!(result.verdict("agent/b/disk/warning"), &Verdict::Unknown);
    }
}
