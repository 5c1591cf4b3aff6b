//! Finds the persistent volumes that are almost full.
//!
//! Only the agents know the usage, and they report it also without project quotas. The master's
//! list of agents shows which agents have a volume that the caller may see, so only those agents
//! are called.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_sdk::Master;
use mezzo_sdk::v1::Resource;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::v1::resource::disk_info::source;

use super::tally::Tally;
use super::volume_owner::Owner;
use crate::client::conditions::Conditions;
use crate::output::findings::{Check, Finding};
use crate::task::usage::amount::bytes;

const CHECK: Check = Check("volumes");
const WARNING_PERCENT: f64 = 85.0;
/// Maximum number of volumes that get their own warning, which keeps the report on one screen.
const WARNINGS_MAX: usize = 3;
/// Time for all agents together. The report must not wait long for an agent that has just lost
/// power.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of agents that are called concurrently.
const AGENTS_AT_ONCE: usize = 64;

/// A persistent volume that its agent has measured.
#[derive(Debug, Default)]
pub(super) struct Volume {
    /// The persistence id.
    pub(super) id: String,
    pub(super) role: String,
    pub(super) size_mb: u64,
    pub(super) host: String,
    pub(super) used_bytes: u64,
    pub(super) is_mount_disk: bool,
}

impl Volume {
    /// Skips named volumes, which have no size, and volumes that the agent has not measured yet.
    fn new(stored: StoredVolume, host: &str) -> Option<Self> {
        let resource = stored.resource?;
        let source = resource.disk.as_ref().and_then(|disk| disk.source.as_ref());
        Some(Volume {
            id: stored.name,
            role: stored.role,
            size_mb: resource.scalar?.value.ceil() as u64,
            host: host.to_owned(),
            used_bytes: stored.used_bytes?,
            is_mount_disk: source.is_some_and(|source| source.r#type() == source::Type::Mount),
        })
    }

    fn size_bytes(&self) -> u64 {
        self.size_mb.saturating_mul(1 << 20)
    }

    fn used_percent(&self) -> f64 {
        self.used_bytes as f64 * 100.0 / self.size_bytes().max(1) as f64
    }

    fn warning(&self, owner: &Owner) -> Finding {
        let message = format!(
            "{} on {} is {:.0}% full: {} of {}",
            owner.describe(self),
            self.host,
            self.used_percent(),
            bytes(self.used_bytes),
            bytes(self.size_bytes())
        );
        if self.is_mount_disk {
            return CHECK.warning(message, "delete files; a volume on a MOUNT disk cannot grow");
        }

        // Without project quotas, a volume can hold much more than its size.
        let needed_mb = self.size_mb.max(self.used_bytes >> 20);
        CHECK.warning(message, owner.growth_advice(needed_mb.saturating_mul(2)))
    }
}

/// The answers of the agents that have persistent volumes.
#[derive(Debug, Default)]
pub(super) struct Usage {
    volumes: Vec<Volume>,
    /// Host names of the agents that are disconnected or suspect, have refused the call, or were
    /// too slow.
    silent_hosts: Vec<String>,
}

impl Usage {
    pub(super) async fn fetch(
        master: &Master,
        list: &GetAgents,
        conditions: &Conditions<'_>,
    ) -> Self {
        let mut pending = BTreeMap::new();
        for (index, agent) in list.agents.iter().enumerate() {
            if agent.total_resources.iter().any(is_persistent_volume) {
                pending.insert(index, agent);
            }
        }

        let mut answering = pending.clone();
        answering.retain(|_, agent| !conditions.is_suspect(&agent.agent_info));
        let calls = stream::iter(answering)
            .map(async |(index, agent)| (index, volumes_of(master, agent).await));
        let answers = calls.buffer_unordered(AGENTS_AT_ONCE);
        let mut answers = pin!(answers.take_until(tokio::time::sleep(TIMEOUT)));

        let mut volumes = Vec::new();
        while let Some((index, answer)) = answers.next().await {
            if let Some(answer) = answer {
                pending.remove(&index);
                volumes.extend(answer);
            }
        }

        let silent_hosts = pending.values().map(|agent| agent.agent_info.hostname.clone());
        Usage { volumes, silent_hosts: silent_hosts.collect() }
    }

    /// Returns the warnings, the fullest volume first. Calls `find_owner` only for the volumes that
    /// the report names.
    pub(super) fn findings(&self, find_owner: impl Fn(&Volume) -> Owner) -> Vec<Finding> {
        let mut full = Vec::from_iter(&self.volumes);
        full.retain(|volume| volume.used_percent() > WARNING_PERCENT);
        full.sort_by(|a, b| b.used_percent().total_cmp(&a.used_percent()));

        let mut findings = Vec::new();
        for volume in full.iter().take(WARNINGS_MAX) {
            findings.push(volume.warning(&find_owner(volume)));
        }
        if full.len() > WARNINGS_MAX {
            let message = format!("{} more above {WARNING_PERCENT}%", full.len() - WARNINGS_MAX);
            findings.push(CHECK.warning(message, "`mezzo volumes` shows the usage of all volumes"));
        }
        if full.is_empty() && !self.volumes.is_empty() {
            let count = self.volumes.len();
            findings.push(CHECK.ok(format!("{count} persistent, none above {WARNING_PERCENT}%")));
        }

        if !self.silent_hosts.is_empty() {
            let mut tally = Tally::new(&["silent"]);
            for host in &self.silent_hosts {
                tally.add("silent", host);
            }
            findings.push(CHECK.skipped(format!("the usage on some agents is unknown: {tally}")));
        }

        if findings.is_empty() {
            findings.push(CHECK.ok("none"));
        }
        findings
    }
}

fn is_persistent_volume(resource: &Resource) -> bool {
    resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())
}

/// Returns the measured volumes of an agent, if the agent answers.
async fn volumes_of(master: &Master, agent: &Agent) -> Option<Vec<Volume>> {
    if agent.disconnected_time.is_some() {
        return None;
    }
    let stored = master.agent(agent).await.ok()?.volumes().await.ok()?;
    let host = &agent.agent_info.hostname;
    Some(stored.into_iter().filter_map(|volume| Volume::new(volume, host)).collect())
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::value::Scalar;
    use serde_json::json;

    use super::*;

    /// Returns a volume of 100 MiB.
    fn volume(id: &str, used_mb: u64) -> Volume {
        let id = id.to_owned();
        let host = "a1".to_owned();
        Volume { id, host, size_mb: 100, used_bytes: used_mb << 20, ..Volume::default() }
    }

    /// Returns each finding as `LEVEL: MESSAGE`.
    fn report(volumes: Vec<Volume>, silent_hosts: &[&str]) -> Vec<String> {
        let silent_hosts = silent_hosts.iter().map(ToString::to_string).collect();
        let findings = Usage { volumes, silent_hosts }.findings(|_| Owner::Unknown);
        let line = |finding| {
            let finding = json!(finding);
            format!("{}: {}", finding["level"], finding["message"]).replace('"', "")
        };
        findings.iter().map(line).collect()
    }

    #[test]
    fn warns_only_above_85_percent() {
        assert_eq!(report(vec![], &[]), ["ok: none"]);
        assert_eq!(report(vec![volume("v", 85)], &[]), ["ok: 1 persistent, none above 85%"]);
        assert_eq!(
            report(vec![volume("v", 85), volume("w", 86)], &[]),
            ["warning: the volume 'w' on a1 is 86% full: 86.0 MiB of 100 MiB"]
        );
    }

    #[test]
    fn names_the_fullest_volumes_and_counts_the_rest() {
        let volumes = [90, 130, 86, 99, 87].map(|used_mb| volume("v", used_mb));
        assert_eq!(
            report(volumes.into(), &[]),
            [
                "warning: the volume 'v' on a1 is 130% full: 130 MiB of 100 MiB",
                "warning: the volume 'v' on a1 is 99% full: 99.0 MiB of 100 MiB",
                "warning: the volume 'v' on a1 is 90% full: 90.0 MiB of 100 MiB",
                "warning: 2 more above 85%",
            ]
        );
    }

    #[test]
    fn silent_agent_is_not_reported_as_ok() {
        assert_eq!(
            report(vec![], &["a2"]),
            ["skipped: the usage on some agents is unknown: 1 silent (a2)"]
        );
    }

    #[test]
    fn does_not_advise_growing_a_mount_disk() {
        let volume = Volume { is_mount_disk: true, ..volume("v", 90) };
        let finding = json!(volume.warning(&Owner::Unknown));
        assert_eq!(finding["remedy"], "delete files; a volume on a MOUNT disk cannot grow");
    }

    #[test]
    fn ignores_named_and_unmeasured_volumes() {
        let disk = Resource { scalar: Some(Scalar { value: 64.0 }), ..Resource::default() };
        let size_mb = |resource, used_bytes| {
            let stored = StoredVolume { resource, used_bytes, ..StoredVolume::default() };
            Volume::new(stored, "a1").map(|volume| volume.size_mb)
        };
        assert_eq!(size_mb(Some(disk.clone()), Some(1)), Some(64));
        assert_eq!(size_mb(Some(disk), None), None);
        assert_eq!(size_mb(None, Some(1)), None);
    }
}
