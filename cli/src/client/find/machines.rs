//! Translates the host name of a machine into the host under which the cluster knows it, which is
//! usually an address.

use std::collections::BTreeSet;

use mezzo_sdk::Master;
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Away;
use mezzo_text::MachineNames;

use crate::output::failure::Failure;

fn has_own_name(info: &AgentInfo, name: &str) -> bool {
    MachineNames::of(info).own().any(|own| own.eq_ignore_ascii_case(name))
}

/// Returns the gone agents whose machine had the host name `name`. Another machine may have their
/// address by now.
pub(crate) fn gone_agents_on<'a>(all: &'a GetAgents, name: &str) -> Vec<&'a Away> {
    all.gone_agents.iter().filter(|agent| has_own_name(&agent.agent_info, name)).collect()
}

/// Returns the agents that are not gone.
pub(crate) fn known_agents(all: &GetAgents) -> impl Iterator<Item = &AgentInfo> {
    let registered = all.agents.iter().map(|agent| &agent.agent_info);
    let unreachable = all.unreachable_agents.iter().map(|agent| &agent.agent_info);
    registered.chain(unreachable).chain(&all.recovered_agents)
}

/// Returns an agent on the machine with the host name `name`. Fails if several machines report that
/// name.
pub(crate) fn agent_on<'a>(
    all: &'a GetAgents,
    name: &str,
) -> Result<Option<&'a AgentInfo>, Failure> {
    let agents = Vec::from_iter(known_agents(all).filter(|info| has_own_name(info, name)));
    only_host(name, agents.iter().map(|info| info.hostname.clone()).collect())?;
    Ok(agents.first().copied())
}

/// Returns the host that `name` stands for, among those that `is_known` accepts. Only agents report
/// their machines' names, so the resolver of this machine is asked too.
pub(crate) async fn host(
    master: &Master,
    name: &str,
    is_known: impl Fn(&str) -> bool,
) -> Result<Option<String>, Failure> {
    if is_known(name) {
        return Ok(Some(name.to_owned()));
    }

    let agents = master.agents().await?;
    let mut hosts = BTreeSet::from_iter(agent_on(&agents, name)?.map(|info| info.hostname.clone()));
    if hosts.is_empty()
        && let Ok(addresses) = tokio::net::lookup_host((name, 0)).await
    {
        hosts.extend(addresses.map(|address| address.ip().to_string()));
    }

    hosts.retain(|host| is_known(host));
    only_host(name, hosts)
}

/// Returns the only host, if any. Fails if there are several hosts.
fn only_host(name: &str, mut hosts: BTreeSet<String>) -> Result<Option<String>, Failure> {
    if hosts.len() <= 1 {
        return Ok(hosts.pop_first());
    }
    let count = hosts.len();
    let listed = Vec::from_iter(hosts.into_iter().take(super::LISTED_MAX)).join(", ");
    Err(Failure::new(format!("{count} machines have the name {name:?}: {listed}"))
        .hint("use one of these addresses"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_machine_unless_its_name_is_shared() {
        let machines = [("10.0.0.1", "a1.east"), ("10.0.0.2", "a2.east"), ("10.0.0.3", "a2.west")];
        let infos = machines.map(|(address, name)| AgentInfo {
            hostname: address.to_owned(),
            machine_name: Some(name.to_owned()),
            ..AgentInfo::default()
        });
        let all = GetAgents { recovered_agents: infos.into(), ..GetAgents::default() };

        let address = |name| agent_on(&all, name).unwrap().map(|info| info.hostname.as_str());
        assert_eq!(address("A1"), Some("10.0.0.1"));
        assert_eq!(address("a2.west"), Some("10.0.0.3"));
        assert_eq!(address("a"), None);

        // The schedulers and the web interface do not know whether a name is shared.
        let refusal = agent_on(&all, "a2").unwrap_err().without_hint();
        assert!(refusal.ends_with(": 10.0.0.2, 10.0.0.3"), "{refusal}");
    }
}
