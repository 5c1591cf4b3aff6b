//! The names under which other services reach a service, as Docker and Swarm give them.
//!
//! Each name also resolves as `NAME.NETWORK`, with Docker's name of the network. Names may have
//! dots and underscores, and case does not matter. A change of its names restarts a service. With
//! one replica, the replica's names lead to the stable address, and the service's name is its host
//! name.
//!
//! A name of the own project hides the same name of other projects, so `db` never leads to a
//! stranger's database. An alias such as `api.example.com` hides the outside name only within its
//! network, and only for addresses and MX records. With `network_mode: bridge`, other projects
//! resolve only the names of containers.
//!
//! Container ids, the names of Swarm's tasks and reverse lookups do not resolve. `dns` has no
//! effect, because the agents' `--dns-resolvers` apply. The role's other apps use
//! `SERVICE.GROUP.mezzo.internal`.

use std::collections::BTreeSet;

use mezzo_types::{
    INSTANCE_INDEX, INSTANCE_NUMBER, LINK_TO_SELF, instance_host_name, is_dns_name, is_link,
    is_name_pattern,
};

use super::Service;
use super::network::{DOCKER_BRIDGE, segment_of};
use crate::node::YamlNode;
use crate::project::ComposeProject;

/// Maximum number of entries in `mezzo.aliases`.
const GROUP_ALIASES_MAX: usize = 4;

/// Writes the names of a service whose segments are known.
pub(super) fn write(service: &mut Service<'_>) {
    let unshared = unshared_names(service);
    let host_name = write_host_name(service);
    write_segment_names(service, host_name.as_deref());
    write_links(service);
    write_own_names(service, &unshared, host_name.as_deref());
    write_group_aliases(service, &unshared);
}

/// Returns the host name that all instances have, if any. Replicas keep their distinct host names.
fn write_host_name(service: &mut Service<'_>) -> Option<String> {
    let node = service.node;
    let declared = lowercase(&node.get("hostname"));
    if declared.is_some() || !is_single(service) {
        return declared;
    }

    let label = label_of(service);
    service.parameter("hostname", label.clone(), node);
    Some(label)
}

fn write_segment_names(service: &mut Service<'_>, host_name: Option<&str>) {
    let project = service.project;
    let key = service.name.to_ascii_lowercase();
    let stack_name = format!("{}_{key}", project.name);
    let containers = match lowercase(&service.node.get("container_name")) {
        Some(name) => BTreeSet::from([name]),
        // The first version of Compose used underscores.
        None => BTreeSet::from([
            format!("{}-{key}-{INSTANCE_NUMBER}", project.name),
            format!("{stack_name}_{INSTANCE_NUMBER}"),
        ]),
    };
    let replicas = instance_host_name(&label_of(service), INSTANCE_INDEX);
    let further = [key, stack_name, host_name.map_or(replicas, str::to_owned)];

    let settings = &mut service.definition.mezzo;
    for segment in &settings.segments {
        let mut names = containers.clone();
        // On Docker's default bridge, other projects can only link to containers.
        if segment != DOCKER_BRIDGE {
            names.extend(further.clone());
        }
        settings.segment_names.insert(segment.clone(), names);
    }
    for (network, entry) in service.node.get("networks").names() {
        if let Some(names) = settings.segment_names.get_mut(&segment_of(project, &network)) {
            names.extend(entry.get("aliases").items().iter().filter_map(lowercase));
        }
    }

    // Docker accepts names that no query can contain.
    for names in settings.segment_names.values_mut() {
        names.retain(|name| is_name_pattern(name));
    }
}

/// Writes the entries `SERVICE[:ALIAS]` and `CONTAINER[:ALIAS]` that add a name.
fn write_links(service: &mut Service<'_>) {
    for key in ["links", "external_links"] {
        for link in service.node.get(key).items().iter().filter_map(lowercase) {
            let (name, alias) = link.split_once(':').unwrap_or((&link, &link));
            // The app's name resolves on every network, also on Docker's default bridge.
            let target =
                if key == "links" { service.project.label_of(name) } else { name.to_owned() };
            if alias != target && is_link(alias, &target) {
                service.definition.mezzo.links.insert(alias.to_owned(), target);
            }
        }
    }
}

/// Lets an instance reach itself by name. Other tasks get the stable address, on which a server
/// cannot listen, and which can lead a health check to another replica.
fn write_own_names(service: &mut Service<'_>, unshared: &[String], host_name: Option<&str>) {
    let node = service.node;
    let test = node.value["healthcheck"]["test"].to_string().to_ascii_lowercase();
    let words =
        Vec::from_iter(test.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c)));

    // The host name is in `/etc/hosts` already.
    for name in unshared.iter().filter(|name| Some(name.as_str()) != host_name) {
        if is_single(service) || words.contains(&name.as_str()) {
            let links = &mut service.definition.mezzo.links;
            links.entry(name.clone()).or_insert_with(|| LINK_TO_SELF.to_owned());
        }
    }
}

/// Gives the first names to the group's tasks without a segment, such as those of `mezzo run`.
fn write_group_aliases(service: &mut Service<'_>, unshared: &[String]) {
    let label = label_of(service);
    let aliases = unshared.iter().filter(|name| **name != label && !name.contains('.'));
    service.definition.mezzo.aliases = Some(aliases.take(GROUP_ALIASES_MAX).cloned().collect());
}

/// Returns the names that the file gives to only this service, the most important first.
fn unshared_names(service: &Service<'_>) -> Vec<String> {
    let project = service.project;
    let others = project.services.iter().filter(|(key, _)| *key != service.name);
    let mut taken =
        BTreeSet::from_iter(others.flat_map(|(key, node)| declared(project, key, node)));

    let mut names = declared(project, service.name, service.node);
    names.retain(|name| is_dns_name(name) && taken.insert(name.clone()));
    names
}

/// Returns the names that the file gives to a service, and the name of its app.
fn declared(project: &ComposeProject<'_>, key: &str, service: &YamlNode<'_>) -> Vec<String> {
    let mut origins = vec![service.get("container_name"), service.get("hostname")];
    for (_, entry) in service.get("networks").names() {
        origins.extend(entry.get("aliases").items());
    }

    let mut names = vec![key.to_ascii_lowercase(), project.label_of(key)];
    names.extend(origins.iter().filter_map(lowercase));
    names
}

fn label_of(service: &Service<'_>) -> String {
    service.project.label_of(service.name)
}

fn is_single(service: &Service<'_>) -> bool {
    service.replicas() <= 1 && !service.is_global() && service.extension("autoscale").is_null()
}

fn lowercase(node: &YamlNode<'_>) -> Option<String> {
    node.text().filter(|text| !text.is_empty()).map(|text| text.to_ascii_lowercase())
}
