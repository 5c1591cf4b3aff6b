//! The gate of the commands that give up an agent: `mezzo mark-agent-gone`, `mezzo cluster rm` and
//! `mezzo drain --mark-gone`.
//!
//! It counts persistent volumes, named volumes, and the only copies of needed built images. Host
//! paths are not checked. The calls of the operator API check nothing, as in Mesos.

use std::time::Duration;

use mezzo_builds::BuildTask;
use mezzo_harms::{Action, Harm, HarmKind, name_list};
use mezzo_sdk::Master;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::{GetAgents, get_agents};
use mezzo_sdk::v1::{AgentId, Resource};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::arguments::Global;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, warn};
use crate::output::machines::Machines;

/// Time limits of the attempts to reach an agent. The master suspects a dead machine during the
/// first two attempts, and a frozen agent during the last attempt.
const ATTEMPTS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(8)];

/// The time at which an agent is given up.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Departure {
    Now,
    /// An agent that is away is given up just when it has returned.
    AfterDrain,
}

/// The outcome of asking an agent for its named volumes, which the master does not know.
enum Contact {
    Answered {
        named_volumes: Vec<String>,
    },
    /// The agent has not answered, but the master has no sign that the agent is down.
    Failed {
        cause: String,
    },
    /// The agent is disconnected, suspect or unreachable.
    Silent,
}

/// Fails unless the user accepts all that the cluster loses with an agent.
pub(super) async fn confirm_loss(
    global: &Global,
    master: &Master,
    agent_id: &AgentId,
    force: bool,
) -> Result<(), Failure> {
    loop {
        let (harms, doubt) = losses(global, master, agent_id, Departure::Now).await?;
        if !global.consent.obtain(&harms, force).await? {
            if let Some(doubt) = doubt {
                warn(&doubt);
            }
            return Ok(());
        }
    }
}

/// Returns all that the cluster loses with an agent, and a warning if that may be more.
pub(super) async fn losses(
    global: &Global,
    master: &Master,
    agent_id: &AgentId,
    departure: Departure,
) -> Result<(Vec<Harm>, Option<String>), Failure> {
    let (all, contact) = ask_agent(master, agent_id).await?;
    let machine = Machines::new(&all).of_agent(&agent_id.value).to_owned();
    let action = Action::RemoveAgent { agent_id: agent_id.value.clone(), machine: machine.clone() };
    let mut impact = Schedulers::new(global, master).impact(&action).await?;

    // No scheduler knows the volumes of other frameworks, and the named volumes.
    let resources = registered(&all, agent_id).into_iter().flat_map(|own| &own.total_resources);
    let foreign = resources.filter_map(persistence_id).filter(|id| !impact.has_judged(id));
    impact.harms.extend(name_list(Vec::from_iter(foreign)).map(|ids| {
        Harm::new(HarmKind::DataLoss, &machine, format!("the volumes {ids} are given up"))
    }));
    impact.harms.extend(contact.harm(&machine, departure));

    // The drain has its own list of instances.
    let is_drain = departure == Departure::AfterDrain;
    impact.harms.retain(|harm| !(is_drain && harm.kind == HarmKind::Downtime));

    let doubt = (matches!(contact, Contact::Silent) && !is_drain)
        .then(|| format!("could not list the named volumes of agent {machine}, which is away"));
    Ok((impact.harms, doubt))
}

impl Contact {
    fn harm(&self, machine: &str, departure: Departure) -> Option<Harm> {
        let doubt = format!("could not list all volumes of agent {machine}");
        let doubt = Harm::new(HarmKind::Unchecked, machine, doubt);

        match self {
            Contact::Answered { named_volumes } => {
                let message =
                    format!("the named volumes {} are given up", name_list(named_volumes)?);
                Some(Harm::new(HarmKind::DataLoss, machine, message).remedy(format!(
                    "copy the files of each, and delete it with `mezzo volumes rm NAME --agent \
                     {machine}`"
                )))
            }
            Contact::Failed { cause } => Some(doubt.remedy(cause)),
            Contact::Silent => (departure == Departure::AfterDrain).then(|| {
                doubt.remedy("bring the agent back; if it is lost, use `mezzo mark-agent-gone`")
            }),
        }
    }
}

fn persistence_id(resource: &Resource) -> Option<&str> {
    Some(&resource.disk.as_ref()?.persistence.as_ref()?.id)
}

/// Asks the agent until it answers, or until the master finds it silent. The master needs seconds
/// to notice a power loss, and only the master can tell that from a fault between this computer and
/// the agent. Also returns the master's latest list of agents.
async fn ask_agent(master: &Master, agent_id: &AgentId) -> Result<(GetAgents, Contact), Failure> {
    let mut all = master.agents().await?;
    let mut cause = String::new();
    for limit in ATTEMPTS {
        if is_silent(&all, agent_id) {
            break;
        }

        let deadline = Instant::now() + limit;
        match timeout_at(deadline, named_volumes(master, registered(&all, agent_id))).await {
            Ok(Ok(named_volumes)) => return Ok((all, Contact::Answered { named_volumes })),
            Ok(Err(failure)) => cause = failure.without_hint(),
            Err(_) => cause = "the agent did not answer".to_owned(),
        }
        sleep_until(deadline).await;
        all = master.agents().await?;
    }

    let contact =
        if is_silent(&all, agent_id) { Contact::Silent } else { Contact::Failed { cause } };
    Ok((all, contact))
}

async fn named_volumes(
    master: &Master,
    agent: Option<&get_agents::Agent>,
) -> Result<Vec<String>, Failure> {
    let Some(agent) = agent else {
        return Err(Failure::new("the agent has not registered since the masters' last election"));
    };
    let volumes = master.agent(agent).await?.volumes().await?;
    Ok(volumes.iter().filter_map(name_if_named).collect())
}

/// Skips persistent volumes, and the caches of builds, which the agent itself may delete.
fn name_if_named(volume: &StoredVolume) -> Option<String> {
    let StoredVolume { name, role, resource, .. } = volume;
    (resource.is_none() && name != BuildTask::CACHE_VOLUME)
        .then(|| format!("'{name}' of role {role}"))
}

/// Returns whether the master has a sign that the agent is down. After an election, healthy agents
/// are recovering too, so that state is no such sign.
fn is_silent(all: &GetAgents, agent_id: &AgentId) -> bool {
    let mut conditions = all.conditions.iter();
    if conditions.any(|condition| condition.agent_id == *agent_id && condition.suspicion.is_some())
    {
        return true;
    }

    match registered(all, agent_id) {
        Some(agent) => agent.disconnected_time.is_some(),
        None => !all.recovered_agents.iter().any(|info| info.id.as_ref() == Some(agent_id)),
    }
}

fn registered<'a>(all: &'a GetAgents, agent_id: &AgentId) -> Option<&'a get_agents::Agent> {
    all.agents.iter().find(|agent| agent.agent_info.id.as_ref() == Some(agent_id))
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::agent_condition::Suspicion;
    use mezzo_sdk::v1::{AgentCondition, AgentInfo};

    use super::*;

    #[test]
    fn recovering_agent_is_silent_only_once_it_is_suspect() {
        let agent_id = AgentId { value: "c-S0".to_owned() };
        let info = AgentInfo { id: Some(agent_id.clone()), ..AgentInfo::default() };
        let mut all = GetAgents { recovered_agents: vec![info], ..GetAgents::default() };
        assert!(!is_silent(&all, &agent_id));

        all.conditions.push(AgentCondition {
            agent_id: agent_id.clone(),
            suspicion: Some(Suspicion::default()),
            ..AgentCondition::default()
        });
        assert!(is_silent(&all, &agent_id));
    }

    #[test]
    fn agent_with_unknown_volumes_needs_a_flag_unless_it_is_silent() {
        let now = Departure::Now;

        assert!(Contact::Failed { cause: String::new() }.harm("a1", now).is_some());
        assert!(Contact::Silent.harm("a1", now).is_none());
        assert!(Contact::Silent.harm("a1", Departure::AfterDrain).is_some());
    }

    #[test]
    fn build_cache_does_not_count_as_data() {
        let name = BuildTask::CACHE_VOLUME.to_owned();
        assert_eq!(name_if_named(&StoredVolume { name, ..StoredVolume::default() }), None);
    }
}
