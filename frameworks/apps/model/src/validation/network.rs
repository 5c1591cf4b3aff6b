//! Rules for networks and ports.

use std::collections::BTreeSet;

use mezzo_types::{LINKS_MAX, SEGMENT_BYTES_MAX, SEGMENT_NAMES_MAX, is_link, is_name_pattern};

use crate::path_id::is_label;
use crate::{AllowFrom, App, Endpoint, Invalid, NetworkMode, Port, is_segment_name};

/// Maximum number of ports of an app. The master allows a container as many port mappings.
const PORTS_MAX: usize = 256;

/// Maximum lengths of the names that a pod's status repeats for each instance.
const ENDPOINT_NAME_BYTES_MAX: usize = 63;
const NETWORK_NAME_BYTES_MAX: usize = 255;
/// Maximum number of networks, as the master allows.
const NETWORKS_MAX: usize = 8;
/// Maximum number of segments, which leaves room for peerings within the master's limit.
const SEGMENTS_MAX: usize = 32;
/// Maximum number of aliases, as the master allows for a name.
const ALIASES_MAX: usize = 4;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    if app.networks.len() > NETWORKS_MAX {
        errors.add("/networks", format!("may have at most {NETWORKS_MAX} entries"));
        return;
    }

    errors.each("/networks", &app.networks, |network, errors| {
        if network.mode == NetworkMode::Container {
            let rule = "must not be empty";
            errors.require(
                network.name.as_ref().is_some_and(|name| !name.is_empty()),
                "/name",
                rule,
            );
            errors.require(
                network.name.as_ref().is_none_or(|name| name.len() <= NETWORK_NAME_BYTES_MAX),
                "/name",
                format_args!("may have at most {NETWORK_NAME_BYTES_MAX} characters"),
            );
        } else {
            errors.require(network.name.is_none(), "/name", "needs the mode 'container'");
            errors.require(
                app.networks.len() == 1,
                "/mode",
                "cannot be combined with other networks",
            );
        }
    });

    each_port(app, errors, |mapping, errors| {
        let is_joined =
            |name| app.networks.iter().any(|network| network.name.as_ref() == Some(name));
        let names = mapping.network_names;
        errors.require(
            names.iter().all(is_joined),
            "/networkNames",
            "must name networks of the app",
        );

        let is_clear = app.networks.len() == 1 || mapping.host_port.is_none() || names.len() == 1;
        errors.require(
            is_clear,
            "/networkNames",
            "must name the one network that gets the host port",
        );

        if let Some(address) = mapping.host_ip {
            let is_mapped = mapping.host_port.is_some() && !app.uses_host_network();
            errors.require(
                is_mapped,
                "/hostIp",
                "needs a hostPort, and a network other than 'host'",
            );
            if let Err(error) = mezzo_types::PortMapping::check_host_ip(address) {
                errors.add("/hostIp", error);
            }
        }
    });

    errors.require(
        app.mezzo.allow_from.is_none() || app.joins_cluster(),
        "/mezzo/allowFrom",
        "has an effect only on the network 'cluster'; choose that network, or remove the setting",
    );
    if let Some(AllowFrom::Roles(roles)) = &app.mezzo.allow_from
        && let Some(error) = roles.iter().find_map(|role| mezzo_types::validate_role(role).err())
    {
        errors.add("/mezzo/allowFrom", error);
    }

    segments(app, errors);
    ports(app, errors);
    aliases(app, errors);
    segment_names(app, errors);
    links(app, errors);
}

fn segment_names(app: &App, errors: &mut Invalid) {
    let by_segment = &app.mezzo.segment_names;
    let path = "/mezzo/segmentNames";
    let mut names = by_segment.values().flatten();
    if !by_segment.keys().all(|segment| app.mezzo.segments.contains(segment)) {
        errors.add(path, "each key must be an entry of mezzo.segments");
    } else if names.clone().count() > SEGMENT_NAMES_MAX {
        errors.add(path, format!("may have at most {SEGMENT_NAMES_MAX} names in all segments"));
    } else if let Some(name) = names.find(|name| !is_name_pattern(name)) {
        errors.add(path, format!("'{name}' must be a DNS name in lower case"));
    }
}

fn links(app: &App, errors: &mut Invalid) {
    let links = &app.mezzo.links;
    let path = "/mezzo/links";
    if !links.is_empty() && !app.joins_cluster() {
        errors.add(path, "need the network 'cluster'");
    } else if links.len() > LINKS_MAX {
        errors.add(path, format!("may have at most {LINKS_MAX} entries"));
    } else if let Some((alias, _)) = links.iter().find(|(alias, target)| !is_link(alias, target)) {
        errors.add(path, format!("'{alias}' and its target must be DNS names in lower case"));
    }
}

fn aliases(app: &App, errors: &mut Invalid) {
    let aliases = &app.mezzo.aliases;
    let path = "/mezzo/aliases";
    errors.require(aliases.is_empty() || app.joins_cluster(), path, "need the network 'cluster'");
    // The short name of a top-level app is an alias too.
    let max = ALIASES_MAX - usize::from(app.id.top_level_group().is_none());
    errors.require(
        aliases.len() <= max,
        path,
        format_args!("an app may have at most {max} aliases"),
    );
}

fn segments(app: &App, errors: &mut Invalid) {
    let segments = &app.mezzo.segments;
    let path = "/mezzo/segments";
    let rule = "has an effect only on the network 'cluster'; choose that network, or remove the \
                setting";
    errors.require(segments.is_empty() || app.joins_cluster(), path, rule);
    errors.require(!app.mezzo.internal || app.joins_cluster(), "/mezzo/internal", rule);

    if segments.len() > SEGMENTS_MAX {
        errors.add(path, format!("may have at most {SEGMENTS_MAX} entries"));
    } else if let Some(name) = segments.iter().find(|name| !is_segment_name(name)) {
        errors.add(
            path,
            format!("'{name}' must have 1 to {SEGMENT_BYTES_MAX} letters, digits, '_', '.' or '-'"),
        );
    }
}

fn ports(app: &App, errors: &mut Invalid) {
    if app.ports().count() > PORTS_MAX {
        errors.add(ports_path(app), format!("may have at most {PORTS_MAX} entries"));
        return;
    }

    let mut names = BTreeSet::new();
    let mut numbers = BTreeSet::new();
    each_port(app, errors, |port, errors| {
        if let Some(name) = port.name {
            errors.require(
                is_label(name),
                "/name",
                "must be lowercase letters and digits, with hyphens between them",
            );
            errors.require(
                !app.is_pod() || name.len() <= ENDPOINT_NAME_BYTES_MAX,
                "/name",
                format_args!("may have at most {ENDPOINT_NAME_BYTES_MAX} characters"),
            );
            errors.require(names.insert(name), "/name", format_args!("'{name}' is used twice"));
        }

        let mut unique = |field: &'static str, number: u16| {
            let is_new = number == 0 || numbers.insert((field, number));
            errors.require(
                is_new,
                field,
                format_args!("{number} is used twice; one port can have the protocol 'udp,tcp'"),
            );
        };
        if app.port_definitions.is_some() {
            unique("/port", port.service_port);
        } else {
            unique("/servicePort", port.service_port);
            unique("/hostPort", port.host_port.unwrap_or(0));
        }
    });
}

fn each_port<'a>(
    app: &'a App,
    errors: &mut Invalid,
    mut check: impl FnMut(Port<'a>, &mut Invalid),
) {
    if !app.is_pod() {
        return errors.each(ports_path(app), app.ports(), check);
    }
    errors.each("/containers", &app.containers, |container, errors| {
        errors.each("/endpoints", container.endpoints.iter().map(Endpoint::port), &mut check);
    });
}

fn ports_path(app: &App) -> &'static str {
    if app.is_pod() {
        "/containers"
    } else if app.uses_host_network() {
        "/portDefinitions"
    } else {
        "/container/portMappings"
    }
}
