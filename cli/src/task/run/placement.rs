//! The flags of `mezzo run` that choose agents.
//!
//! An agent that lacks a constraint's field meets only `UNLIKE`. Ended instances do not count.
//! Without a number, `GROUP_BY` puts each instance into the group with the fewest instances.

use mezzo_toolkit::Constraint;
use mezzo_types::AgentId;

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::{Failure, warn};

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Placement")]
pub(crate) struct PlacementArguments {
    /// Name, address or id of the agent to run on [default: spread the instances over all agents]
    #[arg(long)]
    agent: Option<String>,

    /// Rule for choosing agents, such as hostname:UNIQUE or rack:IS:r1; may be repeated.
    ///
    /// FIELD is hostname, @name or @agent (NAME and ID in `mezzo agents`), @arch, @region, @zone or
    /// an attribute of agents. OPERATOR is IS, LIKE, UNLIKE, UNIQUE, MAX_PER, CLUSTER or GROUP_BY.
    #[arg(long, value_name = "FIELD:OPERATOR[:VALUE]")]
    constraint: Vec<Constraint>,
}

impl PlacementArguments {
    /// Returns whether some agents may be excluded.
    pub(crate) fn is_constrained(&self) -> bool {
        self.agent.is_some() || !self.constraint.is_empty()
    }

    /// Allows only the agents of an architecture such as `x86_64`.
    pub(super) fn require_architecture(&mut self, architecture: &str) -> Result<(), Failure> {
        self.constraint.push(field_is("@arch", architecture)?);
        Ok(())
    }

    /// Returns the constraints, including a constraint for `--agent`.
    pub(crate) async fn constraints(&self, global: &Global) -> Result<Vec<Constraint>, Failure> {
        let mut constraints = self.constraint.clone();
        if let Some(agent) = &self.agent {
            let id = find::agent_id(&global.connect().await?, agent).await?;
            constraints.push(field_is("@agent", &id.value)?);
        }
        Ok(constraints)
    }

    /// Returns the agent of `--agent`, or else all active agents.
    pub(crate) async fn candidates(&self, global: &Global) -> Result<Vec<AgentId>, Failure> {
        let master = global.connect().await?;
        if let Some(agent) = &self.agent {
            return Ok(vec![AgentId::from(&find::agent_id(&master, agent).await?)]);
        }
        let list = master.agents().await?;
        let active = list.agents.iter().filter(|agent| agent.active && !agent.deactivated());
        Ok(active.filter_map(|agent| agent.agent_info.id.as_ref()).map(AgentId::from).collect())
    }

    /// Warns if the tasks may start on an agent that does not have the data of their named volumes.
    pub(crate) async fn warn_about_volumes(
        &self,
        global: &Global,
        names: &[&str],
    ) -> Result<(), Failure> {
        if names.is_empty() || self.agent.is_some() {
            return Ok(());
        }
        // Warn also if listing fails: the user may be allowed to launch tasks but not to list
        // agents.
        if global.connect().await?.agents().await.is_ok_and(|list| list.agents.len() <= 1) {
            return Ok(());
        }

        for name in names {
            warn(&format!(
                "each agent has its own volume {name:?}, so a task does not see data that was written on \
                 another agent; choose the agent with --agent"
            ));
        }
        Ok(())
    }
}

/// Returns the constraint that an agent's `field` has exactly this value.
pub(crate) fn field_is(field: &str, value: &str) -> Result<Constraint, Failure> {
    Constraint::new(field, "IS", Some(value)).map_err(|error| Failure::new(error.to_string()))
}
