//! The reasons why a gang cannot start, however long it waits.

use std::fmt;

use crate::quota::Shortage;
use crate::words::counted;

/// Maximum number of agents that a reason names.
const NAMED_AGENTS_MAX: usize = 3;

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum GangMisfit {
    #[error("{0}")]
    Agents(Shortfall),
    #[error("{0}")]
    Quota(Shortage),
}

/// The largest part of a gang that the agents could run.
#[derive(Clone, Debug)]
pub(crate) struct Shortfall {
    pub(super) size: u32,
    pub(super) fitting: u32,
    /// Number of agents that take the fitting tasks.
    pub(super) used_agents: u32,
    /// The reasons of the agents that take no task.
    pub(super) refusals: Option<String>,
    /// The host names of the agents that would have room for more tasks without their apps.
    pub(super) occupied: Vec<String>,
    /// Number of agents that are unreachable.
    pub(super) absent_agents: u32,
}

impl GangMisfit {
    /// Describes the misfit without the quotas of the roles that the caller may not view.
    pub fn describe(&self, may_view_role: &dyn Fn(&str) -> bool) -> String {
        match self {
            GangMisfit::Agents(_) => self.to_string(),
            GangMisfit::Quota(shortage) => shortage.describe(may_view_role),
        }
    }

    pub fn remedy(&self) -> &'static str {
        match self {
            GangMisfit::Agents(shortfall) if !shortfall.occupied.is_empty() => {
                "move those apps, ask for fewer or smaller tasks, or add agents"
            }
            GangMisfit::Agents(_) => "ask for fewer or smaller tasks, or add agents",
            GangMisfit::Quota(_) => {
                "ask for fewer or smaller tasks, or have the limit raised with `mezzo quota set`"
            }
        }
    }
}

impl fmt::Display for Shortfall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortfall { size, fitting, used_agents, refusals, occupied, absent_agents } = self;
        if *fitting == 0 {
            write!(f, "none of its tasks fits")?;
        } else {
            let agents = counted(*used_agents, "agent");
            write!(f, "only {fitting} of its {size} tasks fit, on {agents}")?;
        }

        match refusals {
            Some(refusals) if *fitting == 0 => write!(f, ": {refusals}")?,
            Some(refusals) => write!(f, "; other agents take no task: {refusals}")?,
            None => {}
        }
        if *absent_agents > 0 {
            write!(f, "; the masters have lost {}", counted(*absent_agents, "agent"))?;
        }

        let (named, rest) = occupied.split_at(occupied.len().min(NAMED_AGENTS_MAX));
        if !named.is_empty() {
            write!(f, "; apps take its room on {}", named.join(", "))?;
        }
        if !rest.is_empty() {
            write!(f, " and {} more", rest.len())?;
        }
        Ok(())
    }
}
