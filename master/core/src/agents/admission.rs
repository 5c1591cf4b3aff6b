//! Checks that decide whether an agent may join the cluster.

use mezzo_proto::v1;
use mezzo_types::{AgentId, Now, format_domain};

use crate::master::Master;

impl Master {
    /// Returns why an agent cannot join, or `None` if it can. The reasons are an id of another cluster, a forged id,
    /// and, for a new agent, a full disk on the master.
    pub(super) fn admission_error(&self, now: Now, claimed_id: Option<&AgentId>) -> Option<String> {
        let own_cluster = self.ids.cluster_id();
        match claimed_id {
            // Agent ids have the form `<cluster>-S<number>`.
            Some(id) => {
                let (cluster, _) = id.as_str().rsplit_once("-S").unwrap_or((id.as_str(), ""));
                if cluster != own_cluster {
                    return Some(format!(
                        "agent '{id}' belongs to the cluster '{cluster}', but this master leads the cluster \
                         '{own_cluster}': set --master to a master of the agent's cluster, or use another --work-dir to \
                         let it join this cluster as a new agent, which kills its tasks and leaves its volumes unused"
                    ));
                }
                (!self.agents.contains(id) && self.ids.is_forged_agent(now, id)).then(|| {
                    format!(
                        "agent '{id}' has an id that this cluster never issued: start the agent \
                         with another --work-dir to let it join as a new agent, which kills its tasks and \
                         leaves its volumes unused"
                    )
                })
            }
            None => self.shortage.clone(),
        }
    }

    /// Returns an error message if the caller registers under the id of an agent that belongs to another principal. The
    /// caller would otherwise get that agent's tasks and their secrets. A caller without a principal is allowed,
    /// because that occurs only if the cluster does not authenticate agents.
    pub(super) fn principal_mismatch(
        &self,
        claimed_id: Option<&AgentId>,
        principal: Option<&str>,
    ) -> Option<String> {
        let agent = self.agents.get(claimed_id?)?;
        let (owner, caller) = (agent.principal()?, principal?);
        // Allow a new principal for a drained, disconnected agent, which has no tasks or secrets to protect.
        let is_drained = agent.deactivated
            && agent.link().is_none()
            && agent.tasks().is_empty()
            && agent.executors.is_empty();
        (**owner != *caller && !is_drained).then(|| {
            format!(
                "agent '{}' belongs to the principal '{owner}', not to '{caller}': give the agent its former \
                 certificate or credential, or run `mezzo drain {}` and stop the agent before changing its \
                 principal",
                agent.id, agent.id
            )
        })
    }

    /// Returns why an agent cannot join because of an unexpected or missing fault domain (as in Mesos).
    pub(super) fn domain_mismatch(&self, info: &v1::AgentInfo) -> Option<String> {
        match (&info.domain, &self.config.master_info.domain) {
            (Some(domain), None) => Some(format!(
                "the agent is in the domain '{}', but the masters have no fault domain: start the \
                 masters with --domain first",
                format_domain(domain)
            )),
            (None, _) if self.config.require_agent_domain => Some(
                "the masters require agents to have a fault domain: start the agent with --domain"
                    .to_owned(),
            ),
            _ => None,
        }
    }
}
