//! Summarizes the states of the agents, and the obstacles to a fast recovery from the loss of a
//! machine.

use std::collections::BTreeSet;

use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::v1::{AgentInfo, DrainState};
use mezzo_toolkit::mark_gone_advice;

use crate::machines::{self, missing_agents};
use crate::{Cause, Check, Condition, Conditions, Facts, Finding, Tally, problems};

/// The states of agents that are missing for an unknown reason.
const MISSING_STATES: [&str; 3] = ["disconnected", "recovering", "unreachable"];
const MISSING_REMEDY: &str =
    "check that the missing agents run and reach the masters, with `mezzo doctor` on each";
const SHUTDOWN_REMEDY: &str = "wait for the reboot, or switch the machines on again";

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let machines = facts.machines?;
    let list = machines.agents;
    let conditions = Conditions::new(list);
    let missing = missing_agents(list, &conditions);

    // The loss of a master is the graver news about a machine.
    let silent_masters = machines.hosts_of_silent_masters();
    let mut summary = states(list, &conditions);
    for (info, cause) in &missing {
        let host = info.hostname.as_str();
        summary.skip(format!("agent/{host}"));
        if machines.is_drained(info) || silent_masters.contains(host) {
            summary.skip(format!("machine/{host}"));
        } else {
            let remedy = format!("{}; {}", remedy(*cause), loss_remedy(name_of(info)));
            machines::fail(&mut summary, host, name_of(info), "agent", &remedy);
        }
    }

    let missing_hosts = missing.iter().map(|(info, _)| info.hostname.as_str()).collect();
    let mut findings = vec![summary];
    findings.extend(problems::findings(list, &conditions, &missing_hosts));
    findings.extend(held_spares(&conditions));
    findings.extend(blocked_ports(list));
    Some(findings)
}

/// Returns the state of a registered agent, without regard to its [`Condition`].
pub fn agent_state(agent: &Agent) -> &'static str {
    let drain = agent.drain_info.as_ref().map(|info| info.state());
    if drain == Some(DrainState::Draining) {
        "draining"
    } else if drain == Some(DrainState::Drained) {
        "drained"
    } else if agent.deactivated == Some(true) {
        "deactivated"
    } else if agent.active {
        "active"
    } else {
        "disconnected"
    }
}

/// Returns the name by which messages call an agent.
pub(crate) fn name_of(info: &AgentInfo) -> &str {
    mezzo_text::MachineNames::of(info).shown()
}

/// Returns the agents that are not gone, with their states.
pub(crate) fn all(list: &GetAgents) -> impl Iterator<Item = (&AgentInfo, &'static str)> {
    let registered = list.agents.iter().map(|agent| (&agent.agent_info, agent_state(agent)));
    let recovered = list.recovered_agents.iter().map(|info| (info, "recovering"));
    let unreachable =
        list.unreachable_agents.iter().map(|agent| (&agent.agent_info, "unreachable"));
    registered.chain(recovered).chain(unreachable)
}

fn states(list: &GetAgents, conditions: &Conditions<'_>) -> Finding {
    let mut tally =
        Tally::new(&["disconnected", "recovering", "shutting down", "suspect", "unreachable"]);
    for (info, state) in all(list) {
        match conditions.of_agent(info) {
            Some(Condition::Suspect(suspect)) => {
                tally.add_described("suspect", suspect.silence.to_string());
            }
            Some(Condition::ShuttingDown) => tally.add("shutting down", name_of(info)),
            None => tally.add(state, name_of(info)),
        }
    }

    let check = Check("agents");
    let mut remedies = remedies(&tally, conditions);
    if tally.has("active") {
        return tally.finding(check, &remedies.join("; "));
    }
    remedies.push("add or reactivate an agent".to_owned());
    check.error(format!("{tally}, so no task can start"), remedies.join("; "))
}

fn remedies(tally: &Tally, conditions: &Conditions<'_>) -> Vec<String> {
    let mut causes = BTreeSet::from_iter(conditions.suspects().map(|suspect| suspect.cause));
    if tally.has("shutting down") {
        causes.insert(Cause::Shutdown);
    }
    if MISSING_STATES.iter().any(|state| tally.has(state)) {
        causes.insert(Cause::Daemon);
    }

    let mut remedies = Vec::from_iter(causes.iter().map(|cause| remedy(*cause).to_owned()));
    if causes.contains(&Cause::Machine) || tally.has("unreachable") {
        remedies.push(loss_remedy("AGENT"));
    }
    remedies
}

fn remedy(cause: Cause) -> &'static str {
    match cause {
        Cause::Machine => "check the power and the network of the silent machines",
        Cause::Daemon => MISSING_REMEDY,
        Cause::Shutdown => SHUTDOWN_REMEDY,
    }
}

fn loss_remedy(agent: &str) -> String {
    format!("if a machine and its data are lost, {}", mark_gone_advice(agent))
}

fn held_spares(conditions: &Conditions<'_>) -> Option<Finding> {
    let agents = match conditions.suspects().filter(|suspect| !suspect.spares_allowed).count() {
        0 => return None,
        1 => "1 agent".to_owned(),
        count => format!("{count} agents"),
    };
    Some(Check("spares").warning(
        format!("held back for {agents}, because too many agents fell silent together"),
        "check the network between the masters and the agents; the tasks may still be running",
    ))
}

fn blocked_ports(list: &GetAgents) -> Option<Finding> {
    let mut tally = Tally::new(&["blocked"]);
    for agent in list.agents.iter().filter(|agent| agent.port_blocked()) {
        let info = &agent.agent_info;
        tally.add("blocked", &format!("{}:{}", info.hostname, info.port()));
    }
    if !tally.has("blocked") {
        return None;
    }

    Some(Check("agent-ports").warning(
        format!("{tally}, so the leader notices the loss of these machines late"),
        "open these ports for the masters; the leader checks them again every minute",
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::conditions::tests::list_with_suspect;
    use crate::machines::Machines;

    fn report(agents: &GetAgents) -> Value {
        let machines = Machines { masters: &Default::default(), agents, drained: &BTreeSet::new() };
        json!(check(&Facts { machines: Some(machines), ..Facts::default() }))
    }

    #[test]
    fn advises_to_check_the_power_of_silent_machine_also_after_election() {
        let mut list = list_with_suspect();
        let before = report(&list);
        assert_eq!(before[0]["level"], "warning");
        assert_eq!(before[0]["message"], "1 active, 1 suspect (b has not answered for 0 s)");
        let remedy = before[0]["remedy"].to_string();
        assert!(remedy.contains("power") && !remedy.contains("doctor"), "{remedy}");
        assert_eq!(before[1], Value::Null);

        list.recovered_agents.push(list.agents.remove(1).agent_info);
        assert_eq!(report(&list), before);
    }

    #[test]
    fn advises_to_wait_during_and_after_shutdown() {
        let mut list = list_with_suspect();
        list.conditions[0].shutting_down = Some(true);
        assert_eq!(report(&list)[0]["remedy"], SHUTDOWN_REMEDY);
        list.conditions[0].suspicion = None;
        assert_eq!(report(&list)[0]["message"], "1 active, 1 shutting down (b)");
        assert_eq!(report(&list)[0]["remedy"], SHUTDOWN_REMEDY);
    }

    #[test]
    fn warns_of_held_spares_and_blocked_port() {
        let mut list = list_with_suspect();
        list.conditions[0].suspicion.as_mut().unwrap().spares_allowed = Some(false);
        list.agents[0].port_blocked = Some(true);
        let report = report(&list);
        assert!(report[1]["message"].to_string().contains("held back for 1 agent,"), "{report}");
        assert!(report[2]["message"].to_string().contains("1 blocked (a:5051)"), "{report}");
    }
}
