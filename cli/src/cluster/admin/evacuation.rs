//! `mezzo drain --move-volumes`: empties an agent of volumes before its drain begins.
//!
//! A move runs tasks on the old agent, and restarts the apps there if it fails. Both need offers,
//! so the agent stays active until its last set has moved.

use mezzo_sdk::Master;
use mezzo_sdk::v1::AgentId;

use super::agents::{deactivation, reactivation};
use crate::app::AgentSets;
use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;

/// Maximum number of times that the sets are moved. Each further round is for the sets that were
/// created on the agent during the previous round.
const ROUNDS_MAX: usize = 3;

pub(super) struct Evacuation<'a> {
    master: &'a Master,
    agent_id: &'a AgentId,
    host: String,
    name: String,
    /// False if the agent is deactivated or drained.
    was_active: bool,
    sets: AgentSets,
}

impl<'a> Evacuation<'a> {
    pub(super) async fn open(
        global: &Global,
        master: &'a Master,
        agent_id: &'a AgentId,
    ) -> Result<Evacuation<'a>, Failure> {
        let all = master.agents().await?;
        let name = Machines::new(&all).of_agent(&agent_id.value).to_owned();
        let mut agents = all.agents.into_iter();
        let Some(agent) = agents.find(|agent| agent.agent_info.id.as_ref() == Some(agent_id))
        else {
            return Err(Failure::new(format!("agent {name} is away, so its volumes cannot move"))
                .hint("bring the agent back; if it is lost, use `mezzo app restore`"));
        };

        Ok(Evacuation {
            master,
            agent_id,
            was_active: !find::is_inactive(&agent),
            host: agent.agent_info.hostname,
            name,
            sets: AgentSets::open(global, &agent_id.value).await?,
        })
    }

    /// Names the sets that would move.
    pub(super) async fn preview(&self) -> Result<(), Failure> {
        for set in self.sets.movable().await? {
            note(&format!("dry run: {set} would move first"));
        }
        Ok(())
    }

    /// Moves all sets, and leaves the agent deactivated, so that it gets no new set before its
    /// drain. Kills no task in any case.
    pub(super) async fn run(&self) -> Result<(), Failure> {
        self.move_all().await.map_err(|failure| {
            failure.hint(format!(
                "{} was not drained, and the apps that have not moved stay there; remove the \
                 cause, and repeat the command",
                self.name
            ))
        })?;

        if let Err(failure) = self.sets.warn_about_kept_volumes(&self.host).await {
            warn(&format!("could not look for kept volumes: {}", failure.without_hint()));
        }
        Ok(())
    }

    async fn move_all(&self) -> Result<(), Failure> {
        let mut is_active = self.was_active;
        let mut rounds = 0;
        loop {
            if self.sets.movable().await?.is_empty() {
                if !is_active {
                    return Ok(());
                }
                // A set can arrive until the offers have stopped, so look again afterwards.
                self.master.invoke(deactivation(self.agent_id.clone())).await?;
                is_active = false;
                note(&format!("deactivated {}, so that it gets no new volumes", self.name));
                continue;
            }

            if !is_active {
                self.master.invoke(reactivation(self.agent_id.clone())).await?;
                is_active = true;
                note(&format!("reactivated {}, because the moves run tasks there", self.name));
            }

            rounds += 1;
            if rounds > ROUNDS_MAX {
                return Err(Failure::new(format!("{} keeps getting new volumes", self.name)));
            }
            note("the drain begins after the moves; if this command is interrupted, repeat it");
            self.sets.move_all().await?;
        }
    }
}
