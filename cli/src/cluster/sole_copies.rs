//! The gate of the commands that give up an agent: `mezzo mark-agent-gone`, `mezzo cluster rm` and
//! `mezzo drain --mark-gone`.

use std::time::Duration;

use mezzo_apps_model::api::Volume;
use mezzo_builds::BuildTask;
use mezzo_sdk::Master;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::{GetAgents, get_agents};
use mezzo_sdk::v1::{AgentId, Resource};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::app::{SoleImages, all_volumes, is_superseded, volume_name};
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::output::machines::Machines;

/// Time limits of the attempts to reach an agent. The master suspects a dead machine during the
/// first two attempts, and a frozen agent during the last attempt.
const ATTEMPTS: [Duration; 3] =
    [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(8)];

/// The volumes and the built images that the cluster would lose with an agent.
pub(super) struct SoleCopies {
    agent_name: String,
    contact: Contact,
    /// The names of the persistent volumes that the master knows.
    persistent_volumes: Vec<String>,
    /// The names of the images, as text.
    images: Option<String>,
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

impl SoleCopies {
    pub(super) async fn find(
        global: &Global,
        master: &Master,
        agent_id: &AgentId,
    ) -> Result<SoleCopies, Failure> {
        let (all, contact) = ask_agent(master, agent_id).await?;
        let (volumes, images) = tokio::join!(
            persistent_volumes(global, master, registered(&all, agent_id)),
            SoleImages::find(global, master, &agent_id.value),
        );

        Ok(SoleCopies {
            agent_name: Machines::new(&all).of_agent(&agent_id.value).to_owned(),
            contact,
            persistent_volumes: volumes?,
            images: images.and_then(SoleImages::irreplaceable),
        })
    }

    /// Refuses to give up data that can still be saved. Only warns with `force`, or if the agent is
    /// silent.
    pub(super) fn check_removal(&self, force: bool) -> Result<(), Failure> {
        self.report(!force && !matches!(self.contact, Contact::Silent))
    }

    /// Like [`Self::check_removal`], but also refuses a silent agent, because its drain would give
    /// it up just when it has returned.
    pub(super) fn check_drain(&self, force: bool) -> Result<(), Failure> {
        self.report(!force)
    }

    fn report(&self, is_refused: bool) -> Result<(), Failure> {
        if let Some(loss) = self.loss() {
            if is_refused {
                return Err(self.refusal(loss));
            }
            warn(&format!("{loss}; {}", self.consequences()));
        }

        let (cause, remedy) = match &self.contact {
            Contact::Answered { .. } => return Ok(()),
            Contact::Failed { cause } => {
                (cause.as_str(), "repeat the command; --force gives up any data on the agent")
            }
            Contact::Silent => (
                "the agent is away",
                "bring the agent back; if it is lost, use `mezzo mark-agent-gone`",
            ),
        };
        let doubt = format!("could not list all volumes of agent {}: {cause}", self.agent_name);
        if is_refused {
            return Err(Failure::new(doubt).hint(remedy));
        }
        warn(&doubt);
        Ok(())
    }

    fn named_volumes(&self) -> &[String] {
        match &self.contact {
            Contact::Answered { named_volumes } => named_volumes,
            Contact::Failed { .. } | Contact::Silent => &[],
        }
    }

    fn volume_names(&self) -> Option<String> {
        let names = [&self.persistent_volumes[..], self.named_volumes()].concat();
        (!names.is_empty()).then(|| names.join(", "))
    }

    fn loss(&self) -> Option<String> {
        let volumes = self.volume_names().map(|names| format!("the volumes {names}"));
        let images = self.images.as_ref().map(|names| format!("the images {names}"));
        let parts = Vec::from_iter(volumes.into_iter().chain(images));
        let agent = &self.agent_name;
        (!parts.is_empty())
            .then(|| format!("agent {agent} has the only copies of {}", parts.join(", and of ")))
    }

    fn refusal(&self, loss: String) -> Failure {
        let agent = &self.agent_name;
        let remedy = if !self.persistent_volumes.is_empty() {
            format!(
                "`mezzo drain {agent} --graceful --move-volumes` moves the data of apps, and `mezzo \
                 service node replace` that of services"
            )
        } else if !self.named_volumes().is_empty() {
            format!(
                "copy the files of each named volume, and delete it with `mezzo volumes rm NAME \
                 --agent {agent}`"
            )
        } else {
            format!("`mezzo drain {agent}` has another agent copy the images")
        };
        Failure::new(loss)
            .hint(format!("the agent stays in the cluster; {remedy}; --force gives the data up"))
    }

    fn consequences(&self) -> String {
        let volumes = self.volume_names().map(|_| "restore or replace these volumes");
        let images = self.images.as_ref().map(|_| "build these images again");
        let steps = Vec::from_iter(volumes.into_iter().chain(images));
        format!("{}, or their apps may not start", steps.join(", and "))
    }
}

/// Names the agent's persistent volumes, except those that the app scheduler no longer needs.
async fn persistent_volumes(
    global: &Global,
    master: &Master,
    agent: Option<&get_agents::Agent>,
) -> Result<Vec<String>, Failure> {
    let resources = agent.iter().flat_map(|agent| &agent.total_resources);
    let ids = Vec::from_iter(resources.filter_map(persistence_id));
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    let listed = all_volumes(global, &master.frameworks().await?).await;
    let listed = listed.unwrap_or_else(|failure| {
        warn(&format!("could not find out which volumes have moved: {}", failure.without_hint()));
        Vec::new()
    });
    Ok(ids.into_iter().filter_map(|id| name_if_needed(id, &listed)).collect())
}

fn persistence_id(resource: &Resource) -> Option<&str> {
    Some(&resource.disk.as_ref()?.persistence.as_ref()?.id)
}

/// A volume that is not `listed` counts as needed: it may belong to a service or another framework.
fn name_if_needed(id: &str, listed: &[Volume]) -> Option<String> {
    match listed.iter().find(|volume| volume.id == id) {
        Some(volume) if is_superseded(volume, listed) => None,
        Some(volume) => Some(format!("'{}' of {}", volume_name(volume), volume.app)),
        None => Some(id.to_owned()),
    }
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
    use mezzo_apps_model::api::VolumeState::{Contested, Incoming, Kept, Replaced, Used};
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
    fn agent_with_unknown_volumes_needs_force_unless_it_is_silent() {
        let gate = |contact| SoleCopies {
            agent_name: "a1".to_owned(),
            contact,
            persistent_volumes: Vec::new(),
            images: None,
        };

        let failed = gate(Contact::Failed { cause: String::new() });
        failed.check_removal(false).unwrap_err();
        failed.check_removal(true).unwrap();

        let silent = gate(Contact::Silent);
        silent.check_removal(false).unwrap();
        silent.check_drain(false).unwrap_err();
    }

    #[test]
    fn build_cache_does_not_count_as_data() {
        let name = BuildTask::CACHE_VOLUME.to_owned();
        assert_eq!(name_if_named(&StoredVolume { name, ..StoredVolume::default() }), None);
    }

    #[test]
    fn volume_is_needed_until_another_volume_takes_its_place() {
        let is_needed = |own, other| {
            let volume = |id: &str, state| Volume { id: id.to_owned(), state, ..Volume::default() };
            name_if_needed("own", &[volume("own", own), volume("other", other)]).is_some()
        };

        for (own, other) in
            [(Used, Incoming), (Kept, Replaced), (Kept, Kept), (Contested, Contested)]
        {
            assert!(is_needed(own, other), "{own:?} beside {other:?}");
        }
        for own in [Replaced, Incoming, Kept] {
            assert!(!is_needed(own, Used), "{own:?}");
        }
        assert_eq!(name_if_needed("foreign", &[]).as_deref(), Some("foreign"));
    }
}
