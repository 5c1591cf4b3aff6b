//! The lines of `mezzo app show` about the network and the DNS names.

use mezzo_apps_model::api::{NameKind, NameStatus, NetworkStatus};
use mezzo_apps_model::{AllowFrom, App, NetworkMode};
use mezzo_types::{BRIDGE_NETWORK, HOST_NETWORK};

/// Returns the labels and the values of the lines.
pub(super) fn facts(app: &App, status: &NetworkStatus) -> Vec<(&'static str, Option<String>)> {
    let networks = app.networks.iter().map(|network| match network.mode {
        NetworkMode::Host => HOST_NETWORK,
        NetworkMode::Bridge => BRIDGE_NETWORK,
        NetworkMode::Container => network.name.as_deref().unwrap_or_default(),
    });

    let clients = app.allowed_clients().as_deref().map(|clients| match clients {
        AllowFrom::All => "all roles".to_owned(),
        AllowFrom::Roles(roles) if roles.is_empty() => "no role".to_owned(),
        AllowFrom::Roles(roles) => Vec::from_iter(roles.iter().cloned()).join(", "),
    });
    let is_isolated = status.isolate_roles && app.joins_cluster() && !app.has_segments();
    let clients = clients.or(is_isolated.then(|| format!("{} (the cluster's default)", app.role)));

    let scope = if app.mezzo.internal { " (internal)" } else { "" };
    let segments = Vec::from_iter(app.mezzo.segments.iter().map(String::as_str)).join(", ");
    let mut facts = vec![
        ("Network:", Some(Vec::from_iter(networks).join(", ") + scope)),
        ("Segments:", app.has_segments().then_some(segments)),
        ("Allow from:", clients),
    ];
    for name in &status.names {
        let (label, remark) = match name.kind {
            NameKind::App => ("Address:", format!(", or {} within its group", short_name(name))),
            NameKind::FirstInstance => ("Peers:", " and so on, by index".to_owned()),
            NameKind::AllInstances => ("", " for all instances, ready or not".to_owned()),
            NameKind::Vip => ("VIP:", String::new()),
        };
        facts.push((label, Some(describe(name) + &remark)));
    }
    facts
}

fn short_name(status: &NameStatus) -> &str {
    status.name.split('.').next().unwrap_or_default()
}

fn describe(NameStatus { name, port, address, problem, .. }: &NameStatus) -> String {
    let target = port.map_or_else(|| name.clone(), |port| format!("{name}:{port}"));
    match (problem, address) {
        (Some(problem), _) => format!("{target} (no stable address: {problem})"),
        (None, Some(address)) if address.to_string() != *name => format!("{target} ({address})"),
        (None, _) => target,
    }
}
