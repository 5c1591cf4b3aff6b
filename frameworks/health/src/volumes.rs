//! Finds the persistent volumes that are almost full. A volume that grows is judged by the size
//! that it can reach.
//!
//! Only the agents know the usage, and they report it also without project quotas. The master's
//! list of agents shows which agents have a volume that the caller may see, so only those agents
//! are called.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{StreamExt, stream};
use mezzo_apps_model::{PathId, api};
use mezzo_journal::{Journal, Kind, Note, Subject};
use mezzo_sdk::Master;
use mezzo_sdk::v1::agent::StoredVolume;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_sdk::v1::master::response::get_agents::Agent;
use mezzo_sdk::v1::resource::disk_info::source;
use mezzo_sdk::v1::{AgentInfo, Resource};
use mezzo_text::bytes;
use tokio::time::{sleep, timeout};

use crate::agents::name_of;
use crate::machines::missing_agents;
use crate::project_volume::ProjectVolume;
use crate::{Check, Conditions, Facts, Finding, Owner, Tally};

const CHECK: Check = Check("volumes");
const WARNING_PERCENT: f64 = 85.0;
/// Usage at which a problem ends. The gap keeps a database that grows and compacts from flapping.
const RELIEF_PERCENT: f64 = 80.0;
/// Maximum number of volumes that get their own warning, which keeps the report on one screen.
const WARNINGS_MAX: usize = 3;
/// Time for one agent, which may just have lost power.
pub const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of agents that are called concurrently.
const AGENTS_AT_ONCE: usize = 64;

/// A persistent volume that its agent has measured.
#[derive(Debug, Default)]
pub struct Volume {
    /// The persistence id.
    pub(crate) id: String,
    pub(crate) role: String,
    pub(crate) size_mb: u64,
    pub(crate) host: String,
    /// The name by which messages call `host`.
    pub(crate) machine: String,
    pub(crate) used_bytes: u64,
    pub(crate) is_mount_disk: bool,
    pub(crate) project: Option<ProjectVolume>,
}

impl Volume {
    /// Skips named volumes, which have no size, and volumes that the agent has not measured yet.
    fn new(stored: StoredVolume, agent: &AgentInfo) -> Option<Self> {
        let resource = stored.resource?;
        let source = resource.disk.as_ref().and_then(|disk| disk.source.as_ref());
        Some(Volume {
            id: stored.name,
            role: stored.role,
            size_mb: resource.scalar?.value.ceil() as u64,
            host: agent.hostname.clone(),
            machine: name_of(agent).to_owned(),
            used_bytes: stored.used_bytes?,
            is_mount_disk: source.is_some_and(|source| source.r#type() == source::Type::Mount),
            project: None,
        })
    }

    /// Returns the app that the persistence id names.
    pub fn app_id(&self) -> Option<PathId> {
        let (instance, _) = self.id.split_once('#')?;
        PathId::from_safe_name(instance.rsplit_once(".instance-")?.0).ok()
    }

    /// Returns whether the volume is known to belong to an app or a project.
    pub fn is_of_app_scheduler(&self) -> bool {
        self.project.is_some() || self.app_id().is_some()
    }

    fn size_bytes(&self) -> u64 {
        let size_mb = self.project.as_ref().map_or(Some(self.size_mb), ProjectVolume::capacity_mb);
        size_mb.unwrap_or(u64::MAX).saturating_mul(1 << 20)
    }

    fn deserves_warning(&self) -> bool {
        self.used_percent() > WARNING_PERCENT
            || self.project.as_ref().is_some_and(ProjectVolume::is_refused)
    }

    fn key(&self) -> String {
        key(&self.host, &self.role, &self.id)
    }

    /// Returns the warning about a volume that deserves one. It is a problem of the volume's
    /// project, app or service.
    fn finding(&self, volumes: Volumes<'_>) -> Finding {
        if let Some(project) = &self.project {
            let message = project.message(&self.machine, self.used_bytes);
            let mut finding = CHECK.warning(message, project.remedy());

            // A refused growth is one problem, and a volume that then fills up is a second problem.
            let suffix = if self.used_percent() > WARNING_PERCENT { "" } else { "/growth" };
            let note = finding.note(project.subject()).hint(project.list_command());
            finding.fail(self.key() + suffix, note);
            return finding;
        }

        let owner = (volumes.find_owner)(self).unwrap_or(Owner::Unknown);
        let mut finding = self.warning(&owner);
        if let Some(subject) = owner.subject(self)
            && !volumes.journal.is_some_and(|journal| self.is_named_in(journal, &subject))
        {
            finding.fail(self.key(), self.note(&owner, subject));
        }
        finding
    }

    /// Returns whether a problem about the volume must not end yet.
    fn keeps_problem(&self, volumes: Volumes<'_>) -> bool {
        let may_have_owner = || (volumes.find_owner)(self) != Some(Owner::Unknown);
        self.used_percent() > RELIEF_PERCENT && (self.project.is_some() || may_have_owner())
    }

    fn used_percent(&self) -> f64 {
        self.used_bytes as f64 * 100.0 / self.size_bytes().max(1) as f64
    }

    fn warning(&self, owner: &Owner) -> Finding {
        let message = format!(
            "{} on {} is {:.0}% full: {} of {}",
            owner.describe(self),
            self.machine,
            self.used_percent(),
            bytes(self.used_bytes),
            bytes(self.size_bytes())
        );
        if self.is_mount_disk {
            return CHECK.warning(message, "delete files; a volume on a MOUNT disk cannot grow");
        }

        CHECK.warning(message, owner.growth_advice(self.advised_size_mb()))
    }

    fn note(&self, owner: &Owner, subject: Subject) -> Note {
        let warning = self.warning(owner);
        match owner.growth_command(self.advised_size_mb()) {
            Some(command) if !self.is_mount_disk => {
                Note::new(subject, Kind::Finding, warning.message).hint(command)
            }
            _ => warning.note(subject).hint("mezzo volumes"),
        }
    }

    /// Returns whether a problem of the owner already names this volume, as it does when the agent
    /// has stopped a task for overfilling the volume.
    fn is_named_in(&self, journal: &Journal, owner: &Subject) -> bool {
        let mut problems = journal.open_problems();
        problems.any(|entry| entry.subject == *owner && entry.summary.contains(&self.id))
    }

    fn advised_size_mb(&self) -> u64 {
        // Without project quotas, a volume can hold much more than its size.
        self.size_mb.max(self.used_bytes >> 20).saturating_mul(2)
    }
}

/// The answers of the agents that have persistent volumes.
#[derive(Debug, Default)]
pub struct Usage {
    volumes: Vec<Volume>,
    /// Names of the agents that are disconnected or suspect, have refused the call, or were
    /// too slow.
    silent_hosts: Vec<String>,
    /// The keys of the unmeasured volumes, and of the agents whose volumes are unknown.
    unknown_keys: Vec<String>,
    called_agents: usize,
}

impl Usage {
    /// Asks the agents, for at most `time_limit` in total. Shows each answer to `inspect`.
    pub async fn fetch(
        master: &Master,
        list: &GetAgents,
        conditions: &Conditions<'_>,
        time_limit: Duration,
        mut inspect: impl FnMut(&Agent, &[StoredVolume]),
    ) -> Self {
        let mut pending = BTreeMap::new();
        for (index, agent) in list.agents.iter().enumerate() {
            if agent.total_resources.iter().any(is_persistent_volume) {
                pending.insert(index, agent);
            }
        }

        let mut calls = Vec::new();
        for (&index, &agent) in &pending {
            if agent.disconnected_time.is_none() && !conditions.is_suspect(&agent.agent_info) {
                calls.push(async move { (index, volumes_of(master, agent).await) });
            }
        }

        let mut usage = Usage { called_agents: calls.len(), ..Usage::default() };
        let answers = stream::iter(calls).buffer_unordered(AGENTS_AT_ONCE);
        let mut answers = pin!(answers.take_until(sleep(time_limit)));

        while let Some((index, answer)) = answers.next().await {
            if let Some(volumes) = answer
                && let Some(agent) = pending.remove(&index)
            {
                inspect(agent, &volumes);
                usage.add(&agent.agent_info, volumes);
            }
        }

        let silent = pending.values().map(|agent| &agent.agent_info);
        usage.silent_hosts.extend(silent.clone().map(|info| name_of(info).to_owned()));
        let missing = missing_agents(list, conditions).into_iter().map(|(info, _)| info);
        let unknown = missing.chain(silent);
        usage.unknown_keys.extend(unknown.map(|info| format!("volume/{}", info.hostname)));
        usage
    }

    fn add(&mut self, agent: &AgentInfo, volumes: Vec<StoredVolume>) {
        for stored in volumes {
            if stored.used_bytes.is_none() {
                self.unknown_keys.push(key(&agent.hostname, &stored.role, &stored.name));
            }
            self.volumes.extend(Volume::new(stored, agent));
        }
    }

    /// Marks the volumes that the app scheduler lists as those of projects.
    pub fn set_projects(&mut self, listed: Vec<api::Volume>) {
        let listed = listed.into_iter().filter(|volume| volume.of_project);
        let mut by_key = BTreeMap::from_iter(
            listed.map(|volume| (key(&volume.host, &volume.role, &volume.id), volume)),
        );
        for volume in &mut self.volumes {
            let listed = by_key.remove(&volume.key());
            volume.project = listed.map(ProjectVolume);
        }
    }

    pub fn called_agents(&self) -> usize {
        self.called_agents
    }

    /// Returns the volumes that deserve a warning.
    pub fn full(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter().filter(|volume| volume.deserves_warning())
    }
}

/// The measured volumes, and the way to their owners.
#[derive(Clone, Copy)]
pub struct Volumes<'a> {
    pub usage: &'a Usage,
    /// Returns `None` if a scheduler has not answered.
    pub find_owner: &'a dyn Fn(&Volume) -> Option<Owner>,
    /// A volume that an open problem already names begins no second problem.
    pub journal: Option<&'a Journal>,
}

/// Returns the warnings, the fullest volume first.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let volumes = facts.volumes?;
    let usage = volumes.usage;
    let mut full = Vec::from_iter(usage.full());
    full.sort_by(|a, b| b.used_percent().total_cmp(&a.used_percent()));

    let mut findings = Vec::from_iter(full.iter().map(|volume| volume.finding(volumes)));
    if findings.len() > WARNINGS_MAX {
        let rest = findings.split_off(WARNINGS_MAX);
        let message = format!("{} more are short of room", rest.len());
        let summary = CHECK.warning(message, "`mezzo volumes` shows the usage of all volumes");
        findings.push(summary.standing_for(rest));
    }
    if full.is_empty() && !usage.volumes.is_empty() {
        let count = usage.volumes.len();
        findings.push(CHECK.ok(format!("{count} persistent, none above {WARNING_PERCENT}%")));
    }

    if !usage.silent_hosts.is_empty() {
        let mut tally = Tally::new(&["silent"]);
        for host in &usage.silent_hosts {
            tally.add("silent", host);
        }
        findings.push(CHECK.skipped(format!("the usage on some agents is unknown: {tally}")));
    }

    // Any finding can carry the keys whose problems must not end yet.
    let mut last = findings.pop().unwrap_or_else(|| CHECK.ok("none"));
    let kept = usage.volumes.iter().filter(|volume| volume.keeps_problem(volumes));
    for key in kept.map(Volume::key).chain(usage.unknown_keys.iter().cloned()) {
        last.skip(key);
    }
    findings.push(last);
    Some(findings)
}

fn is_persistent_volume(resource: &Resource) -> bool {
    resource.disk.as_ref().is_some_and(|disk| disk.persistence.is_some())
}

fn key(host: &str, role: &str, id: &str) -> String {
    format!("volume/{host}/{role}/{id}")
}

/// Returns the volumes of an agent, if the agent answers.
async fn volumes_of(master: &Master, agent: &Agent) -> Option<Vec<StoredVolume>> {
    let call = async { master.agent(agent).await?.volumes().await };
    timeout(AGENT_TIMEOUT, call).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::value::Scalar;
    use serde_json::json;

    use super::*;
    use crate::Survey;
    use crate::survey::Verdict;

    impl Usage {
        fn judged(&self, find_owner: fn(&Volume) -> Option<Owner>, journal: &Journal) -> Survey {
            let volumes = Volumes { usage: self, find_owner: &find_owner, journal: Some(journal) };
            Survey::of(&Facts { volumes: Some(volumes), ..Facts::default() })
        }
    }

    /// Returns a volume of 100 MiB.
    fn volume(id: &str, used_mb: u64) -> Volume {
        let id = id.to_owned();
        let host = "a1".to_owned();
        Volume {
            id,
            machine: host.clone(),
            host,
            size_mb: 100,
            used_bytes: used_mb << 20,
            ..Volume::default()
        }
    }

    /// Returns each finding as `LEVEL: MESSAGE`.
    fn report(volumes: Vec<Volume>, silent_hosts: &[&str]) -> Vec<String> {
        let silent_hosts = silent_hosts.iter().map(ToString::to_string).collect();
        let usage = &Usage { volumes, silent_hosts, ..Usage::default() };
        let volumes = Volumes { usage, find_owner: &|_| Some(Owner::Unknown), journal: None };
        let findings = crate::findings(&Facts { volumes: Some(volumes), ..Facts::default() });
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
                "warning: 2 more are short of room",
            ]
        );
    }

    fn pod(_: &Volume) -> Option<Owner> {
        Some(Owner::Pod { id: "/db".parse().unwrap(), volume: "data".to_owned() })
    }

    #[test]
    fn volumes_that_the_report_only_counts_are_problems_too() {
        let volumes = Vec::from_iter(["a", "b", "c", "d", "e"].map(|id| volume(id, 90)));
        let survey = Usage { volumes, ..Usage::default() }.judged(pod, &Journal::new("apps"));
        assert_eq!(survey.faulty_keys().len(), 5);
    }

    #[test]
    fn outage_covers_only_the_volume_that_it_names() {
        let volumes = vec![volume("db#named", 120), volume("db#other", 120)];
        let subject = pod(&volumes[0]).unwrap().subject(&volumes[0]).unwrap();
        let note = Note::new(subject, Kind::CrashLoop, "the volume 'db#named' is too full");
        let mut journal = Journal::new("apps");
        journal.begin(mezzo_types::Now::default(), "outage", note);

        let survey = Usage { volumes, ..Usage::default() }.judged(pod, &journal);
        assert_eq!(survey.faulty_keys(), [key("a1", "", "db#other")]);
        assert_eq!(survey.verdict(&key("a1", "", "db#named")), &Verdict::Unknown);
    }

    #[test]
    fn problem_lasts_down_to_80_percent() {
        let volumes = vec![volume("v", 81), volume("w", 80)];
        let survey = Usage { volumes, ..Usage::default() }.judged(pod, &Journal::new("apps"));
        assert_eq!(survey.verdict(&key("a1", "", "v")), &Verdict::Unknown);
        assert!(matches!(survey.verdict(&key("a1", "", "w")), Verdict::Healthy(_)));
    }

    #[test]
    fn problem_ends_with_its_owner_but_not_with_the_scheduler() {
        let usage = Usage { volumes: vec![volume("v", 90)], ..Usage::default() };
        let key = key("a1", "", "v");
        assert_eq!(usage.judged(|_| None, &Journal::new("apps")).verdict(&key), &Verdict::Unknown);

        let ownerless = usage.judged(|_| Some(Owner::Unknown), &Journal::new("apps"));
        assert!(matches!(ownerless.verdict(&key), Verdict::Healthy(_)));
    }

    /// Returns a growing volume of 100 MiB that the project `/shop` mounts.
    fn growing(used_mb: u64, max_size_mb: Option<f64>, refusal: Option<&str>) -> Usage {
        let mut usage = Usage { volumes: vec![volume("v", used_mb)], ..Usage::default() };
        let listed = json!([{
            "app": "/shop", "ofProject": true, "name": "data", "id": "v", "host": "a1",
            "grows": true, "users": ["/shop/db"],
            "sizeMb": 100, "maxSizeMb": max_size_mb, "growthRefusal": refusal,
        }]);
        usage.set_projects(serde_json::from_value(listed).unwrap());
        usage
    }

    #[test]
    fn volume_that_can_grow_is_not_full() {
        for max_size_mb in [Some(1000.0), None] {
            assert_eq!(growing(300, max_size_mb, None).full().count(), 0);
        }
    }

    #[test]
    fn refused_growth_is_reported_before_the_volume_is_full() {
        for (used_mb, key) in [(140, "volume/a1//v/growth"), (180, "volume/a1//v")] {
            let usage = growing(used_mb, Some(200.0), Some("no quota"));
            assert_eq!(usage.judged(|_| None, &Journal::new("apps")).faulty_keys(), [key]);

            let warning = format!(
                "warning: the volume 'data' of /shop on a1 uses {used_mb} MiB, and cannot grow \
                 beyond 200 MiB: no quota"
            );
            assert_eq!(report(usage.volumes, &[]), [warning]);
        }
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
            Volume::new(stored, &AgentInfo::default()).map(|volume| volume.size_mb)
        };
        assert_eq!(size_mb(Some(disk.clone()), Some(1)), Some(64));
        assert_eq!(size_mb(Some(disk), None), None);
        assert_eq!(size_mb(None, Some(1)), None);
    }
}
