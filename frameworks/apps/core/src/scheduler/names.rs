//! The DNS names and stable addresses of an app, and the tasks behind them.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::api::{NameKind, NameStatus};
use mezzo_apps_model::{App, AppNames, PathId, Vip, VipHost};
use mezzo_proto::v1::state::{ClusterName, Name, SegmentName, StablePort, TaskPort};
use mezzo_types::{
    INSTANCE_NUMBER, SEGMENT_NAMES_MAX, STABLE_BACKENDS_MAX, dns_label, is_dns_name,
};

use super::Scheduler;
use super::members::Member;
use super::network::{NETWORK_IS_OFF, VIPS_MAX};

/// Maximum number of tasks of a name below `.mesos`. The master examines no more tasks.
const LISTED_TASKS_MAX: usize = 4096;
/// Maximum number of tasks of the name for all instances. A DNS answer has no more addresses.
const PEERS_MAX: usize = 256;
/// Maximum number of indexes with a name. Each change of an instance sends all names of its app.
const NAMED_INDEXES_MAX: usize = 1024;

impl Scheduler {
    /// Returns the records to publish under the app's [discovery name](PathId::discovery_name).
    /// Without records, DNS lists all running tasks of that name.
    pub fn dns_records(&self, id: &PathId) -> Option<Name> {
        // A removed app may still have tasks when another app takes its label.
        let label = dns_label(&id.discovery_name());
        let id = self.catalog.claims().apps_with_dns_name(&label).next().unwrap_or(id);
        let app = self.catalog.app(id).map(|app| &**app);
        let members = self.members(id);

        let mut cluster_names = Vec::new();
        if self.has_cluster_network() && (app.is_some() || self.is_held(id)) {
            cluster_names = self.own_names(id, app, &members);
            cluster_names.extend(app.into_iter().flat_map(|app| self.vip_names(app, &members)));
        }

        // A held app may have tasks that the core has not found yet, but it must not lose a stable
        // address.
        if self.is_held(id) && cluster_names.is_empty() {
            return None;
        }
        // Keep an empty name while a removed app has tasks, because DNS would otherwise list those
        // tasks again.
        if app.is_none() && !self.is_held(id) && self.instances(id).next().is_none() {
            return None;
        }

        let routed = members.iter().filter(|member| member.is_routed);
        let task_ids = task_ids(routed, LISTED_TASKS_MAX);
        Some(Name { task_ids, cluster_names, ..Name::default() })
    }

    /// Returns the names of a definition, without their addresses, which only the master knows.
    pub fn name_statuses(&self, app: &App) -> Vec<NameStatus> {
        let framework = &self.round.config.framework_name;
        let mut statuses = Vec::new();
        if self.has_cluster_network()
            && app.joins_cluster()
            && let Some(names) = AppNames::new(&app.id, framework)
        {
            statuses.push(NameStatus::new(NameKind::App, names.stable.clone()));
            statuses.push(NameStatus::new(NameKind::FirstInstance, names.instance(0)));
            statuses.push(NameStatus::new(NameKind::AllInstances, names.all_instances()));
        }

        for label in app.vip_labels().take(VIPS_MAX) {
            let mut status = NameStatus::new(NameKind::Vip, label.value.to_owned());
            match label.vip {
                Err(error) => status.problem = Some(format!("the label {error}")),
                Ok(vip) => {
                    status.name = vip.host.qualified(framework);
                    status.port = Some(vip.port);
                    status.problem = self.vip_problem(app, &vip.host).map(str::to_owned);
                }
            }
            statuses.push(status);
        }
        statuses
    }

    /// Returns the names that follow from the id. `app` is `None` for a held app without a
    /// definition.
    fn own_names(&self, id: &PathId, app: Option<&App>, members: &[Member]) -> Vec<ClusterName> {
        let peers = Vec::from_iter(
            members.iter().filter(|member| member.app.is_none_or(App::joins_cluster)),
        );
        // Old instances count too, so that an address survives a canary or a rollback of a change
        // of the network.
        if peers.is_empty() && app.is_some_and(|app| !app.joins_cluster()) {
            return Vec::new();
        }
        let Some(names) = AppNames::new(id, &self.round.config.framework_name) else {
            return Vec::new();
        };

        let routed = peers.iter().copied().filter(|peer| peer.is_routed);
        let definitions =
            Vec::from_iter([app].into_iter().chain(peers.iter().map(|peer| peer.app)));
        let labels = self.catalog.served_aliases(id);
        let aliases = labels.iter().filter_map(|label| names.of_alias(label));
        let mut own = ClusterName {
            stable: definitions.iter().any(|app| app.is_none_or(App::has_stable_address)),
            aliases: aliases.chain(names.alias.clone()).collect(),
            ..listing(names.stable.clone(), task_ids(routed, STABLE_BACKENDS_MAX))
        };

        let is_single = app.is_some_and(|app| {
            app.instances <= 1 && app.mezzo.instances.is_none() && app.mezzo.job.is_none()
        });
        own.segment_names = segment_names(definitions.iter().flatten().copied(), is_single);

        let all_instances = task_ids(peers.iter().copied(), PEERS_MAX);
        let mut records = vec![own, listing(names.all_instances(), all_instances)];

        let mut by_index = BTreeMap::new();
        for peer in peers {
            if let Some(index) = peer.index {
                by_index.entry(index).or_insert(&peer.task_id);
            }
        }
        for (index, task_id) in by_index.into_iter().take(NAMED_INDEXES_MAX) {
            records.push(listing(names.instance(index), vec![task_id.to_string()]));
        }
        records
    }

    /// Returns only the VIPs of the current definition, because another group may claim an earlier
    /// VIP.
    fn vip_names(&self, app: &App, members: &[Member]) -> Vec<ClusterName> {
        let vips = app.vips().take(VIPS_MAX);
        let usable = vips.filter(|vip| self.vip_problem(app, &vip.host).is_none());
        let mut backends: BTreeMap<Vip, Vec<TaskPort>> =
            usable.map(|vip| (vip, Vec::new())).collect();
        if backends.is_empty() {
            return Vec::new();
        }

        for member in members.iter().filter(|member| member.is_routed).take(STABLE_BACKENDS_MAX) {
            for (vip, port) in member.vip_ports() {
                if let Some(list) = backends.get_mut(&vip) {
                    list.push(TaskPort { task_id: member.task_id.to_string(), port: port.into() });
                }
            }
        }

        let mut hosts: BTreeMap<VipHost, Vec<StablePort>> = BTreeMap::new();
        for (Vip { host, port }, backends) in backends {
            hosts.entry(host).or_default().push(StablePort { number: port.into(), backends });
        }
        let names = hosts.into_iter().map(|(host, ports)| ClusterName {
            name: host.qualified(&self.round.config.framework_name),
            stable: true,
            ports,
            ..ClusterName::default()
        });
        names.collect()
    }

    fn vip_problem(&self, app: &App, host: &VipHost) -> Option<&'static str> {
        if !self.has_cluster_network() {
            return Some(NETWORK_IS_OFF);
        }
        // The stored apps of several groups may have the same label.
        let first = self.catalog.claims().apps_with_vip(host).next()?;
        (first.parent() != app.id.parent()).then_some("another group has this VIP; rename it")
    }
}

/// Returns the names of all `definitions`, so that a name lasts as long as the instances that have
/// it. The first definitions take precedence.
fn segment_names<'a>(
    definitions: impl Iterator<Item = &'a App>,
    is_single: bool,
) -> Vec<SegmentName> {
    let mut versions = BTreeSet::new();
    let mut names = BTreeSet::new();
    for app in definitions.filter(|app| versions.insert(app.config_version())) {
        for (segment, in_segment) in &app.mezzo.segment_names {
            // The only instance gets the stable address, which outlasts its restarts.
            let stems = in_segment.iter().filter_map(|name| name.strip_suffix(INSTANCE_NUMBER));
            let firsts = stems.map(|stem| format!("{stem}1"));
            let firsts = firsts.filter(|name| is_single && is_dns_name(name));

            let room = SEGMENT_NAMES_MAX - names.len();
            let all = in_segment.iter().cloned().chain(firsts);
            names.extend(all.take(room).map(|name| (&app.role, segment, name)));
        }
    }

    let names = names.into_iter().map(|(role, segment, name)| SegmentName {
        role: role.clone(),
        segment: segment.clone(),
        name,
    });
    names.collect()
}

fn listing(name: String, task_ids: Vec<String>) -> ClusterName {
    ClusterName { name, task_ids, ..ClusterName::default() }
}

/// Sorts the ids as the master does, so that a new leader recognizes an unchanged name.
fn task_ids<'a>(members: impl Iterator<Item = &'a Member<'a>>, limit: usize) -> Vec<String> {
    let mut ids = Vec::from_iter(members.take(limit).map(|member| member.task_id.to_string()));
    ids.sort_unstable();
    ids
}
