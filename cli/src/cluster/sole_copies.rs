//! The gate of the commands that give up an agent: `mezzo mark-agent-gone`, `mezzo cluster rm` and
//! `mezzo drain --mark-gone`.

use std::future::pending;
use std::time::Duration;

use mezzo_apps_model::api::Volume;
use mezzo_sdk::Master;
use mezzo_sdk::v1::master::response::get_agents;
use mezzo_sdk::v1::{AgentId, Resource};
use tokio::time::timeout;

use crate::app::{SoleImages, all_volumes, is_superseded, volume_name};
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::output::machines::Machines;

/// Time limits of the attempts to reach an agent. The master suspects a dead machine during the
/// first attempt, and a frozen agent during the second.
const ATTEMPTS: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(8)];

/// The persistent volumes and the built images that the cluster would lose with an agent.
pub(super) struct SoleCopies<'a> {
    master: &'a Master,
    agent_id: &'a AgentId,
    agent_name: String,
    /// The names of the volumes. `None` if the agent is away, and the master does not know them.
    volumes: Option<Vec<String>>,
    /// The names of the images, as text.
    images: Option<String>,
}

impl<'a> SoleCopies<'a> {
    pub(super) async fn find(
        global: &Global,
        master: &'a Master,
        agent_id: &'a AgentId,
    ) -> Result<SoleCopies<'a>, Failure> {
        let all = master.agents().await?;
        let agent_name = Machines::new(&all).of_agent(&agent_id.value).to_owned();
        let (volumes, images) = tokio::join!(
            sole_volumes(global, master, registered(all.agents, agent_id)),
            SoleImages::find(global, master, &agent_id.value),
        );
        let images = images.and_then(SoleImages::irreplaceable);
        Ok(SoleCopies { master, agent_id, agent_name, volumes: volumes?, images })
    }

    /// Refuses to give up data that can still be saved. Only warns with `force`, or if the agent is
    /// silent.
    pub(super) async fn check_removal(&self, force: bool) -> Result<(), Failure> {
        let is_refused =
            !force && self.loss().is_some() && is_alive(self.master, self.agent_id).await?;
        self.report(is_refused)
    }

    /// Like [`Self::check_removal`], but also refuses a silent agent, because its drain would give
    /// it up just when it has returned.
    pub(super) fn check_drain(&self, force: bool) -> Result<(), Failure> {
        if !force && self.volumes.is_none() {
            let agent = &self.agent_name;
            return Err(Failure::new(format!("agent {agent} is away, so its volumes are unknown"))
                .hint("bring the agent back; if it is lost, use `mezzo mark-agent-gone`"));
        }
        self.report(!force)
    }

    fn report(&self, is_refused: bool) -> Result<(), Failure> {
        let Some(loss) = self.loss() else { return Ok(()) };
        if is_refused {
            return Err(self.refusal(loss));
        }

        warn(&format!("{loss}; {}", self.consequences()));
        Ok(())
    }

    fn volume_names(&self) -> Option<String> {
        self.volumes.as_ref().filter(|names| !names.is_empty()).map(|names| names.join(", "))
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
        let remedy = if self.volume_names().is_some() {
            format!(
                "`mezzo drain {agent} --graceful --move-volumes` moves the data of apps, and `mezzo \
                 service node replace` that of services"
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
async fn sole_volumes(
    global: &Global,
    master: &Master,
    agent: Option<get_agents::Agent>,
) -> Result<Option<Vec<String>>, Failure> {
    let Some(agent) = agent else { return Ok(None) };
    let ids = Vec::from_iter(agent.total_resources.iter().filter_map(persistence_id));
    if ids.is_empty() {
        return Ok(Some(Vec::new()));
    }

    let listed = all_volumes(global, &master.frameworks().await?).await;
    let listed = listed.unwrap_or_else(|failure| {
        warn(&format!("could not find out which volumes have moved: {}", failure.without_hint()));
        Vec::new()
    });
    Ok(Some(ids.into_iter().filter_map(|id| name_if_needed(id, &listed)).collect()))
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

/// Returns whether the agent runs. The master needs seconds to notice a power loss, and only the
/// master can tell that from a fault between this computer and the agent.
async fn is_alive(master: &Master, agent_id: &AgentId) -> Result<bool, Failure> {
    for limit in ATTEMPTS {
        let Some(agent) = heard_by_master(master, agent_id).await? else { return Ok(false) };
        let answer = async {
            let request = async { master.agent(&agent).await?.health().await };
            if request.await.is_err() {
                pending::<()>().await;
            }
        };
        if timeout(limit, answer).await.is_ok() {
            return Ok(true);
        }
    }
    Ok(heard_by_master(master, agent_id).await?.is_some())
}

/// Returns the agent, unless it is away, disconnected or suspect.
async fn heard_by_master(
    master: &Master,
    agent_id: &AgentId,
) -> Result<Option<get_agents::Agent>, Failure> {
    let all = master.agents().await?;
    let mut conditions = all.conditions.iter();
    if conditions.any(|condition| condition.agent_id == *agent_id && condition.suspicion.is_some())
    {
        return Ok(None);
    }
    Ok(registered(all.agents, agent_id).filter(|agent| agent.disconnected_time.is_none()))
}

fn registered(agents: Vec<get_agents::Agent>, agent_id: &AgentId) -> Option<get_agents::Agent> {
    agents.into_iter().find(|agent| agent.agent_info.id.as_ref() == Some(agent_id))
}

#[cfg(test)]
mod tests {
    use mezzo_apps_model::api::VolumeState::{Contested, Incoming, Kept, Replaced, Used};

    use super::*;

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
