//! Checks that decide whether an agent may join the cluster.

use mezzo_proto::v1;
use mezzo_types::{AgentId, Now, format_domain};

use crate::master::Master;
use crate::refusal::{Refusal, invalid};

impl Master {
    /// Rejects an id of another cluster and a forged id. Rejects a new agent while the master's
    /// disk is full.
    pub(super) fn check_agent_id(
        &self,
        now: Now,
        claimed_id: Option<&AgentId>,
    ) -> Result<(), Refusal> {
        let Some(id) = claimed_id else { return self.check_disk_space() };

        let own_cluster = self.ids.cluster_id();
        // Agent ids have the form `<cluster>-S<number>`.
        let (cluster, _) = id.as_str().rsplit_once("-S").unwrap_or((id.as_str(), ""));
        if cluster != own_cluster {
            return Err(invalid!(
                "agent '{id}' belongs to the cluster '{cluster}', but this master leads the cluster \
                 '{own_cluster}': set --master to a master of the agent's cluster, or use another --work-dir to \
                 let it join this cluster as a new agent, which kills its tasks and leaves its volumes unused"
            ));
        }

        if !self.agents.contains(id) && self.ids.is_forged_agent(now, id) {
            return Err(invalid!(
                "agent '{id}' has an id that this cluster never issued: start the agent \
                 with another --work-dir to let it join as a new agent, which kills its tasks and \
                 leaves its volumes unused"
            ));
        }
        Ok(())
    }

    /// Rejects a caller that registers under the id of an agent that belongs to another principal.
    /// The caller would otherwise get that agent's tasks and their secrets. A caller without a
    /// principal is allowed, because that occurs only if the cluster does not authenticate agents.
    pub(super) fn check_agent_principal(
        &self,
        claimed_id: Option<&AgentId>,
        principal: Option<&str>,
    ) -> Result<(), Refusal> {
        let Some(agent) = claimed_id.and_then(|id| self.agents.get(id)) else { return Ok(()) };
        let (Some(owner), Some(caller)) = (agent.principal(), principal) else { return Ok(()) };

        // Allow a new principal for a drained, disconnected agent, which has no tasks or secrets to
        // protect.
        let is_drained = agent.deactivated
            && agent.link().is_none()
            && agent.tasks().is_empty()
            && agent.executors.is_empty();
        if **owner != *caller && !is_drained {
            return Err(Refusal::denied(format!(
                "agent '{}' belongs to the principal '{owner}', not to '{caller}': give the agent its former \
                 certificate or credential, or run `mezzo drain {}` and stop the agent before changing its \
                 principal",
                agent.id, agent.id
            )));
        }
        Ok(())
    }

    /// Rejects an agent with an unexpected or missing fault domain (as in Mesos).
    pub(super) fn check_domain(&self, info: &v1::AgentInfo) -> Result<(), Refusal> {
        match (&info.domain, &self.config.master_info.domain) {
            (Some(domain), None) => Err(invalid!(
                "the agent is in the domain '{}', but the masters have no fault domain: start the \
                 masters with --domain first",
                format_domain(domain)
            )),
            (None, _) if self.config.require_agent_domain => Err(invalid!(
                "the masters require agents to have a fault domain: start the agent with --domain"
            )),
            _ => Ok(()),
        }
    }
}
