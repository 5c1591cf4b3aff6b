//! Describes the instances on silent agents.
//!
//! Such an instance is `unknown`. It does not count as healthy, and a deployment's deadline waits
//! for it. If the app changes meanwhile, the instance is killed when its machine answers. The
//! deployment waits for that kill only if the app has persistent volumes or is a singleton.

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::api::SilentAgent;
use mezzo_toolkit::{AgentProfile, mark_gone_advice};
use mezzo_types::{Now, format_silence};

use super::Workload;
use super::report::replacement_suffix;
use crate::Instance;
use crate::instance::Phase;

impl Workload {
    /// Returns the instances in the state `unknown`.
    pub fn unknown(&self) -> impl Iterator<Item = &Instance> {
        self.instances().filter(|instance| instance.is_unknown())
    }

    /// Returns the unknown instances whose agents are suspect.
    pub(super) fn suspects(&self) -> impl Iterator<Item = &Instance> {
        self.instances().filter(|instance| instance.phase() == Phase::Suspect)
    }

    /// Returns the agents of the unknown instances, longest silence first.
    pub fn silent_agents(&self) -> Vec<SilentAgent> {
        agents_of(self.unknown())
    }

    /// Returns a phrase such as "1 unknown: node7 has not answered for 4 s". It includes the
    /// unreachable instances.
    pub(super) fn silence_phrase(&self, now: Now) -> Option<String> {
        let silent =
            || self.unknown().chain(self.instances().filter(|instance| instance.is_unreachable()));
        let agents = Vec::from_iter(silences(silent()).into_iter().map(|(since, agent)| {
            format_silence(agent.name(), Timestamp::from(now).since(since).as_secs())
        }));
        let count = silent().count();
        (count > 0).then(|| format!("{count} unknown: {}", agents.join(", ")))
    }

    /// Describes an unreachable instance that is not replaced, because it must not run twice.
    pub(super) fn unreachable_singleton_phrase(&self) -> Option<String> {
        let is_awaited =
            |instance: &&Instance| instance.is_unreachable() && !instance.may_be_given_up();
        let instance @ Instance { app, agent, .. } = self.instances().find(is_awaited)?;
        let host = agent.name();
        if instance.has_task_in_room() {
            let index = instance.index;
            let advice = replacement_suffix(instance);
            return Some(format!(
                "instance {index} waits for {host}, which has its volumes{advice}"
            ));
        }

        let risk =
            if app.plugin_volumes().is_empty() { "run" } else { "write to its external volume" };
        Some(format!(
            "the instance on {host} may still {risk}; if that machine is lost, {}",
            mark_gone_advice(host)
        ))
    }

    /// Describes a stop that waits for a silent agent, and the way to end the wait.
    pub fn unconfirmed_stop_phrase(&self) -> Option<String> {
        let instance = self.instances().find(|instance| instance.awaits_kill())?;
        let host = instance.agent.name();
        Some(format!(
            "an instance on {host} cannot stop until that machine answers; if it is lost, {}",
            mark_gone_advice(host)
        ))
    }
}

fn agents_of<'a>(instances: impl Iterator<Item = &'a Instance>) -> Vec<SilentAgent> {
    let silences = silences(instances).into_iter();
    silences.map(|(since, agent)| SilentAgent { host: agent.hostname.clone(), since }).collect()
}

/// Returns the silent agents with their last answers, the longest silence first.
fn silences<'a>(
    instances: impl Iterator<Item = &'a Instance>,
) -> Vec<(Timestamp, &'a AgentProfile)> {
    let mut agents = Vec::from_iter(
        instances.filter_map(|instance| Some((instance.silent_since()?, &*instance.agent))),
    );
    agents.sort_unstable_by_key(|&(since, agent)| (since, &agent.hostname));
    agents.dedup_by_key(|&mut (_, agent)| &agent.hostname);
    agents.truncate(SilentAgent::MAX_LISTED);
    agents
}
